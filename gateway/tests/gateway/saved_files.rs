//! The gateway reads each file as Windows and common editors save it.

use std::fs;

use idem_harness::editors::Form;
use idem_harness::http::Message;
use idem_harness::nodes::Node;
use idem_harness::site::Site;
use serde_json::json;

use crate::backend::{Scripted, response};
use crate::support::Gateway;
use crate::tls::tls_flags;

#[test]
fn configuration_password_key_ring_and_certificates() {
    let (backend, site) = (Scripted::start(), Site::create());
    let store = Node::primary(site.options());
    let secret = "1".repeat(64);
    let ring = json!({"fingerprint_secret": secret, "current": "a", "keys": {"a": secret}});
    let [ca, cert, key] = [&site.identity.ca, &site.identity.cert, &site.identity.key];
    let [ca, cert, key] = [ca, cert, key].map(|path| fs::read_to_string(path).unwrap());
    let files = [
        ("store-password-file", "CHANGE-gateway\n"),
        ("encryption-key-file", &format!("{ring:#}\n")),
        ("store-ca-cert-file", &ca),
        ("store-cert-file", &cert),
        ("store-key-file", &key),
        ("upstream-ca-cert-file", &ca),
    ];
    let request = Message::post("/pay", "k", "");
    for form in Form::ALL {
        let mut config = format!(
            "store = \"rediss://gateway@{}\"\nkey-prefix = \"shop:\"\n",
            store.address
        );
        for (name, text) in files {
            let path = site.dir.path().join(name);
            form.write(&path, text);
            config += &format!("{name} = \"{}\"\n", path.display());
        }
        let path = site.dir.path().join("gateway.toml");
        form.write(&path, &config);
        let flags = format!(
            "--config {} --upstream http://{}",
            path.display(),
            backend.address
        );
        let gateway = Gateway::with_flags(&flags);
        // Each later gateway decrypts the response of the first one.
        if form == Form::ALL[0] {
            backend.exchange(&gateway, &request, &response(201, "", "paid"));
        }
        assert_eq!(gateway.call_until_confirmed(&request).body, "paid", "{form:?}");
        let log = gateway.reload();
        assert!(
            log.contains("reloaded the login") && !log.contains("cannot"),
            "{form:?}: {log}"
        );

        form.write(&site.identity.cert, &cert);
        form.write(&site.identity.key, &key);
        let log = Gateway::with_flags(&format!("{flags} {}", tls_flags(&site))).reload();
        assert!(
            log.contains("reloaded the listener's certificate"),
            "{form:?}: {log}"
        );
    }
}
