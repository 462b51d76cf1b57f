//! SIGTERM with idle connections, and SIGHUP.

use std::path::Path;
use std::process::Command;

use idem_harness::certificates::Authority;
use idem_harness::nodes::{Node, options};
use idem_harness::process::program;
use idem_harness::require;
use idem_harness::site::Site;
use idem_harness::wait::{TIMEOUT, wait_until};
use rustix::process::Signal;

use crate::backend::{Scripted, response};
use crate::support::{Gateway, store};
use crate::tls::tls_flags;
use idem_harness::http::Message;

/// No client reads, so none acknowledges GOAWAY.
#[test]
fn sigterm_waits_for_no_idle_connection() {
    let (backend, store, site) = (Scripted::start(), store(), Site::create());
    let http2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    // A POST without a principal: the HPACK indices of method, scheme and path, and a literal host.
    let used = [&http2[..], b"\0\0\x06\x01\x05\0\0\0\x01\x83\x86\x84\x01\x01a"].concat();
    let answered = Message::post("/", "", "").encode();
    let plain: [&[u8]; 8] = [
        b"",
        b"PRI",
        b"POST / HT",
        &http2[..24],
        http2,
        &used,
        answered.as_bytes(),
        &[answered.as_bytes(), b"POST / HT"].concat(),
    ];
    for (flags, openings) in [
        (String::new(), &plain[..]),
        (tls_flags(&site), &[b"", b"\x16\x03\x01"]),
    ] {
        let gateway = Gateway::start(&store, backend.address, &flags);
        let _idle = Vec::from_iter(openings.iter().map(|bytes| {
            let mut client = gateway.connect();
            client.write(bytes).map(|()| client).unwrap()
        }));
        // The gateway accepts in order, so it then has all other connections.
        let _ = gateway.connect().call(&Message::post("/", "", ""));
        gateway.process.signal(Signal::TERM);
        assert_eq!(
            gateway.process.wait_exit(TIMEOUT).unwrap().code(),
            Some(0),
            "{flags}"
        );
    }
}

/// The response has left the gateway's code, and waits for the client's window.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sigterm_and_sighup_let_a_slow_http2_client_finish() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--require-key no");
    let (mut client, _) = crate::http2::connect(&gateway, 2).await;
    let (running, _) = client.send_request(crate::http2::uncovered(), true).unwrap();
    backend.answer(&response(200, "", "paid"));
    let mut body = running.await.unwrap().into_body();
    assert_eq!(body.data().await.unwrap().unwrap(), "pa");
    gateway.process.signal(Signal::TERM);
    gateway.reload();
    assert_eq!(gateway.process.wait_exit(std::time::Duration::from_secs(1)), None);
    body.flow_control().release_capacity(2).unwrap();
    assert_eq!(body.data().await.unwrap().unwrap(), "id");
    assert_eq!(gateway.process.wait_exit(TIMEOUT).unwrap().code(), Some(0));
}

/// The second gateway has the first as its backend.
#[test]
#[ignore = "needs curl"]
fn sighup_reloads_the_listeners_certificate_and_the_backends_ca() {
    require::program("curl");
    let (backend, store, site) = (Scripted::start(), store(), Site::create());
    let server = Gateway::start(&store, backend.address, &tls_flags(&site));
    let client = Gateway::with_flags(&format!(
        "--store redis://{} --upstream https://{} --upstream-ca-cert-file {} --require-key no --upstream-idle-ms 0",
        store.address,
        server.address,
        site.identity.ca.display()
    ));
    let status = || {
        client
            .call(&Message::post("/", "", "").without("idempotency-key"))
            .status()
    };
    let is_signed_by = |ca: &Path| {
        let url = format!("https://{}", server.address);
        program::run(
            Command::new("curl")
                .args(["-qd", "", "--noproxy", "*", &url, "--cacert"])
                .arg(ca),
            b"",
        )
        .code
            == Some(0)
    };
    let next = Authority::new(site.dir.path(), "next");
    next.issue_expired("node");
    assert!(server.reload().contains("node.crt: the certificate has expired"));
    next.issue("node");
    std::fs::write(&site.identity.key, "half a file").unwrap();
    assert!(server.reload().contains("node.key"));
    assert!(server.page("/metrics").body.contains("idem_reload_failed 1"));
    assert!(is_signed_by(&site.identity.ca));
    std::fs::write(&site.identity.ca, "").unwrap();
    assert!(client.reload().contains("ca.crt"));
    assert_eq!(status(), 400);

    next.issue("node");
    assert!(!server.reload().contains("cannot"));
    assert!(server.page("/metrics").body.contains("idem_reload_failed 0"));
    assert_eq!((is_signed_by(&next.ca_file), status()), (true, 502));
    std::fs::copy(&next.ca_file, &site.identity.ca).unwrap();
    client.reload();
    assert_eq!(status(), 400);
}

#[test]
fn sighup_reloads_the_stores_password_and_certificate() {
    let (backend, site) = (Scripted::start(), Site::create());
    let store = Node::primary(site.options());
    let (identity, config) = (
        site.authority.issue_expired("gateway"),
        site.dir.path().join("gateway.toml"),
    );
    let configure = |password: &str, database: u8| {
        std::fs::write(
            &config,
            format!(
                "store = 'rediss://gateway:{password}@{}/{database}'",
                store.address
            ),
        )
        .unwrap();
    };
    configure("CHANGE-gateway", 0);
    let [config_file, ca, cert, key] =
        [&config, &identity.ca, &identity.cert, &identity.key].map(|path| path.display());
    let gateway = Gateway::with_flags(&format!(
        "--config {config_file} --key-prefix shop: --upstream http://{} --store-ca-cert-file {ca} --store-cert-file {cert} --store-key-file {key}",
        backend.address
    ));
    wait_until("the store rejects the certificate", || {
        gateway.log().contains("unusable")
    });
    site.authority.issue("gateway");
    gateway.reload();
    wait_until("the gateway is ready", || gateway.page("/readyz").status() == 200);

    let (request, mut client) = (Message::post("/", "k", ""), gateway.connect());
    client.write(request.encode()).unwrap();
    let mut running = backend.accept();
    for (password, database) in [("Zq9x", 0), ("CHANGE-gateway", 1), ("Zq9x'", 0)] {
        configure(password, database);
        assert!(gateway.reload().contains("cannot reload the login"));
        gateway.call(&request).assert_problem(409, "in-progress");
    }
    // The request outlasts the old password, so its COMPLETE needs the new one.
    assert_eq!(store.ask("ACL SETUSER gateway resetpass >Zq9x"), "OK");
    store.ask("CLIENT KILL USER gateway");
    running
        .read()
        .and_then(|_| running.write(response(201, "", "paid")))
        .unwrap();
    configure("Zq9x", 0);
    assert!(!gateway.reload().contains("cannot reload"));
    assert_eq!(client.read().unwrap().body, "paid");
    assert!(gateway.call(&request).is_replay() && !gateway.log().contains("Zq9x"));
}

#[test]
fn the_log_follows_an_outage_and_a_login_that_the_store_has_revoked() {
    let (backend, site) = (Scripted::start(), Site::create());
    let (mut store, file) = (
        Node::primary(site.with_users(options())),
        site.dir.path().join("password"),
    );
    std::fs::write(&file, "CHANGE-gateway").unwrap();
    let gateway = Gateway::with_flags(&format!(
        "--upstream http://{} --store redis://gateway@{} --store-password-file {} --key-prefix shop: --retry-for-ms 0",
        backend.address,
        store.address,
        file.display()
    ));
    let logs = |words: &str, times| wait_until(words, || gateway.log().matches(words).count() == times);
    logs("idemd accepts commands", 1);
    store.ask("ACL SETUSER gateway resetpass >new; ACL SAVE");
    store.kill_and_start();
    gateway
        .call(&Message::post("/", "k", ""))
        .assert_problem(503, "did not run");
    logs(&format!("the password in {}", file.display()), 1);
    std::fs::write(&file, "new").unwrap();
    logs("idemd accepts commands", 2);
}
