//! A handler that compresses although the request says `identity`.

use std::io::Read;

use bytes::Bytes;
use flate2::Compression;
use flate2::read::{DeflateEncoder, GzEncoder, ZlibEncoder};
use http::Response;
use http_body_util::Full;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use crate::support::{TestStore, builder, marked, post, send};

/// `"paid".repeat(25)`, from Node's `brotliCompressSync`.
const BROTLI: &[u8] = b"\x1b\x63\x00\xf8\xa5\xc3\xc8\xd2\xe0\x04\x68\x01\x80\x9e\x04";

fn all(mut reader: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes).unwrap();
    bytes
}

#[tokio::test]
async fn a_compressed_response_is_stored_plain_within_the_limit() {
    let (plain, level) = (Bytes::from("paid".repeat(25)), Compression::fast());
    let gzip = |bytes: &[u8]| all(GzEncoder::new(bytes, level));
    let zstd = |bytes: &[u8]| compress_to_vec(bytes, CompressionLevel::Fastest);
    for (coding, bytes) in [
        ("gzip", gzip(&plain)),
        ("X-Gzip", [gzip(&plain[..9]), gzip(&plain[9..])].concat()),
        ("deflate", all(ZlibEncoder::new(&plain[..], level))),
        ("deflate", all(DeflateEncoder::new(&plain[..], level))),
        ("br", BROTLI.to_vec()),
        ("zstd", [zstd(&plain[..9]), zstd(&plain[9..])].concat()),
        ("br, gzip", gzip(BROTLI)),
        ("UTF-8", plain.to_vec()),
        ("none, gzip", gzip(&plain)),
    ] {
        let service = |limit| {
            let response = Response::builder().header("content-encoding", coding);
            let response = response.body(Full::<Bytes>::from(bytes.clone())).unwrap();
            marked(builder(TestStore::new()).max_response_bytes(limit), move |_| {
                std::future::ready(response.clone())
            })
        };
        let fitting = service(100);
        for is_replay in [false, true] {
            let response = send(&fitting, post("/", "k", "")).await;
            assert_eq!(
                (
                    response.is_replay(),
                    response.header("content-encoding"),
                    &response.body
                ),
                (is_replay, None, &plain),
                "{coding}"
            );
        }
        assert!(
            send(&service(99), post("/", "k", ""))
                .await
                .detail()
                .contains("over the limit")
        );
    }
}
