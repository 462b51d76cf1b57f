//! Decompresses the response of a handler that ignores `Accept-Encoding: identity`.
//!
//! The work has run by then, so the layer must not reject that response. The envelope holds only plain bodies.

use std::io::{self, Read};

use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use http::HeaderMap;
use http::header::CONTENT_ENCODING;
use ruzstd::decoding::StreamingDecoder;

/// Undoes and removes `Content-Encoding`. Stops as soon as the result exceeds `limit`, so the caller must check its length.
///
/// # Errors
/// A coding is unknown, or the bytes do not match it.
pub(crate) fn decode(headers: &mut HeaderMap, mut body: Vec<u8>, limit: usize) -> io::Result<Vec<u8>> {
    let values = headers.get_all(CONTENT_ENCODING).iter();
    let codings = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    for coding in codings.rev() {
        if body.is_empty() || body.len() > limit {
            break;
        }
        let mut plain = Vec::new();
        let most = u64::try_from(limit + 1).unwrap_or(u64::MAX);
        decoder(coding, &body)?.take(most).read_to_end(&mut plain)?;
        body = plain;
    }
    headers.remove(CONTENT_ENCODING);
    Ok(body)
}

fn decoder<'a>(coding: &[u8], bytes: &'a [u8]) -> io::Result<Box<dyn Read + 'a>> {
    Ok(match coding.trim_ascii().to_ascii_lowercase().as_slice() {
        b"" | b"identity" => Box::new(bytes),
        // Common mistakes, which name no compression. Other unknown names might, and a replay would be unreadable.
        b"none" | b"utf-8" | b"utf8" | b"us-ascii" | b"iso-8859-1" | b"7bit" | b"8bit" | b"binary" => {
            Box::new(bytes)
        }
        b"gzip" | b"x-gzip" => Box::new(MultiGzDecoder::new(bytes)),
        b"deflate" if has_zlib_header(bytes) => Box::new(ZlibDecoder::new(bytes)),
        // Some servers omit the header, and browsers accept that.
        b"deflate" => Box::new(DeflateDecoder::new(bytes)),
        b"br" => Box::new(brotli_decompressor::Decompressor::new(bytes, 4096)),
        b"zstd" => Box::new(ZstdFrames(bytes, None)),
        _ => return Err(io::ErrorKind::Unsupported.into()),
    })
}

/// RFC 1950, section 2.2.
fn has_zlib_header(bytes: &[u8]) -> bool {
    matches!(*bytes, [first, second, ..] if first & 15 == 8 && u16::from_be_bytes([first, second]).is_multiple_of(31))
}

/// The input after the last finished frame, and the current frame. A `StreamingDecoder` alone would drop all but the first.
struct ZstdFrames<'a>(
    &'a [u8],
    Option<StreamingDecoder<&'a [u8], ruzstd::decoding::FrameDecoder>>,
);

impl Read for ZstdFrames<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while !self.0.is_empty() && !into.is_empty() {
            let mut frame = match self.1.take() {
                Some(frame) => frame,
                None => StreamingDecoder::new(self.0).map_err(io::Error::other)?,
            };
            let count = frame.read(into)?;
            if count > 0 {
                self.1 = Some(frame);
                return Ok(count);
            }
            self.0 = frame.into_inner();
        }
        Ok(0)
    }
}
