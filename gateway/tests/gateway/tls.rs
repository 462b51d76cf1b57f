//! HTTP/2, and TLS to clients, to the backend and to the store.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Version};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use idem_harness::nodes::{Node, options};
use idem_harness::site::Site;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::backend::{Scripted, response};
use crate::support::{Gateway, store};
use idem_harness::http::Message;

/// Sends a covered request with two cookies over HTTP/2. Returns the body of the response.
fn post_http2(url: String, site: &Site) -> std::thread::JoinHandle<Bytes> {
    let mut roots = rustls::RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(&site.identity.ca).unwrap())
        .unwrap();
    let config = rustls::ClientConfig::builder_with_provider(idem_transport::crypto_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(Arc::new(roots))
        .with_no_client_auth();
    let connector = hyper_rustls::HttpsConnectorBuilder::new()
        .with_tls_config(config)
        .https_or_http()
        .enable_http2()
        .build();
    let request = Request::post(url)
        .header("authorization", "a")
        .header("idempotency-key", "k");
    let request = request
        .header("cookie", "a=1")
        .header("cookie", "b=2")
        .body(Full::<Bytes>::from("pay"))
        .unwrap();
    std::thread::spawn(move || {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let client = Client::builder(TokioExecutor::new())
                .http2_only(true)
                .build(connector);
            let response = client.request(request).await.unwrap();
            assert_eq!(response.version(), Version::HTTP_2);
            response.into_body().collect().await.unwrap().to_bytes()
        })
    })
}

pub(crate) fn tls_flags(site: &Site) -> String {
    format!(
        "--tls-cert-file {} --tls-key-file {}",
        site.identity.cert.display(),
        site.identity.key.display()
    )
}

#[test]
fn a_request_over_http2_replays_over_any_protocol() {
    let (backend, store, site) = (Scripted::start(), store(), Site::create());
    let (secure, plain) = (
        Gateway::start(&store, backend.address, &tls_flags(&site)),
        Gateway::start(&store, backend.address, ""),
    );
    let first = post_http2(format!("https://{}/pay", secure.address), &site);
    let seen = backend.answer(&response(201, "", "paid"));
    assert_eq!(first.join().unwrap(), "paid");
    let headers = ["cookie", "x-forwarded-proto", "host"].map(|name| seen.header(name).unwrap());
    assert_eq!(headers, ["a=1; b=2", "https", &secure.address.to_string()]);
    assert_eq!(
        post_http2(format!("http://{}/pay", plain.address), &site)
            .join()
            .unwrap(),
        "paid"
    );
    assert!(
        plain
            .call(
                &Message::post("/pay", "k", "pay")
                    .set("authorization", "a")
                    .set("host", "127.0.0.1")
            )
            .is_replay()
    );
}

/// A second gateway is the TLS server.
#[test]
fn the_gateway_verifies_the_backend_and_logs_in_to_the_store_over_tls() {
    let (backend, site, stranger) = (Scripted::start(), Site::create(), Site::create());
    let store = Node::primary(site.options());
    let server = Gateway::with_flags(&format!(
        "--store redis://127.0.0.1:1 --upstream http://{} --skip * {}",
        backend.address,
        tls_flags(&site)
    ));
    let start = |trusted: &Site| {
        let files = [
            &trusted.identity.ca,
            &site.identity.ca,
            &site.identity.cert,
            &site.identity.key,
        ]
        .map(|path| path.display());
        Gateway::with_flags(&format!(
            "--upstream https://{} --store rediss://gateway:CHANGE-gateway@{} --upstream-ca-cert-file {} --store-ca-cert-file {} \
             --store-cert-file {} --store-key-file {} --key-prefix shop:",
            server.address, store.address, files[0], files[1], files[2], files[3]
        ))
    };
    let request = Message::post("/pay", "k", "pay");
    let distrusting = start(&stranger);
    distrusting.call(&request).assert_problem(502, "was not sent");
    assert!(
        distrusting
            .log()
            .contains("the server's certificate is not signed by a trusted CA")
    );
    let _ = server.connect().call(&request);
    idem_harness::wait::wait_until("the listener logs both failures", || {
        [
            "the client rejected our certificate",
            "the client does not use TLS",
        ]
        .iter()
        .all(|words| server.log().contains(words))
    });
    let gateway = start(&site);
    let (seen, first) = backend.exchange(&gateway, &request, &response(201, "", "paid"));
    assert_eq!(
        (seen.header("host").unwrap(), seen.body, first.body),
        ("shop.example".into(), "pay".into(), "paid".into())
    );
    assert!(gateway.call(&request).is_replay());
}

/// The same CA signs the certificates of applications, so only the name tells them from a server.
#[test]
fn the_certificate_of_an_application_does_not_pass_for_the_stores() {
    let (backend, site) = (Scripted::start(), Site::create());
    let application = site.authority.issue_for("payments", &["payments.example"]);
    let impostor = Node::primary(options().tls_links(&application).tls_only(site.identity.tls()));
    let [ca, cert, key] =
        [&site.identity.ca, &site.identity.cert, &site.identity.key].map(|path| path.display());
    for topology in ["", "--cluster-name idem", "--store-shards"] {
        let gateway = Gateway::with_flags(&format!(
            "--upstream http://{} --store rediss://{} {topology} --store-ca-cert-file {ca} --store-cert-file {cert} --store-key-file {key}",
            backend.address, impostor.address
        ));
        gateway
            .call(&Message::post("/", "k", ""))
            .assert_problem(503, "did not run");
        idem_harness::wait::wait_until("the log has the reason", || {
            gateway.log().contains("is not valid for 127.0.0.1")
        });
    }
    backend.assert_idle();
}
