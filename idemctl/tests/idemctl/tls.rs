//! All four programs report a TLS failure with the same sentence.

use std::fs::{self};
use std::process::Command;

use idem_harness::certificates::{Authority, Identity};
use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options};
use idem_harness::process::Daemon;
use idem_harness::process::binaries;
use idem_harness::site::Site;

use crate::support::{check, idemctl, run};

/// The flags for the CA file, the certificate and the key.
fn flags(names: [&str; 3], client: Option<&Identity>) -> Vec<String> {
    let files = client
        .into_iter()
        .flat_map(|client| names.into_iter().zip([&client.ca, &client.cert, &client.key]));
    let files = files.filter(|(_, path)| !path.as_os_str().is_empty());
    files
        .flat_map(|(name, path)| [name.to_owned(), path.display().to_string()])
        .collect()
}

#[test]
fn the_four_programs_use_the_same_sentences() {
    let site = Site::create();
    let ca = &site.authority;
    let good = &site.identity;
    let stranger = Authority::new(site.dir.path(), "other-ca").issue("stranger");
    let expired = ca.issue_expired("expired");
    let misnamed = ca.issue_for("misnamed", &["elsewhere"]);
    let distrusting = Identity {
        ca: stranger.ca.clone(),
        ..good.clone()
    };
    let unknown = Identity {
        ca: good.ca.clone(),
        ..stranger
    };
    let anonymous = Identity {
        cert: "".into(),
        key: "".into(),
        ..good.clone()
    };
    let cases = [
        (
            Some(good),
            Some(&distrusting),
            "the server's certificate is not signed by a trusted CA; check the CA file",
        ),
        (
            Some(good),
            Some(&anonymous),
            "the server requires a client certificate; set a certificate and its key",
        ),
        (
            Some(good),
            Some(&unknown),
            "the server rejected our certificate, which is not signed by a CA that it trusts",
        ),
        (
            Some(good),
            Some(&expired),
            "the server rejected our certificate, which has expired",
        ),
        (
            Some(&misnamed),
            Some(good),
            "the server's certificate is not valid for 127.0.0.1; add that name",
        ),
        (
            Some(&expired),
            Some(good),
            "the server's certificate has expired; renew it",
        ),
        (
            None,
            Some(good),
            "the server does not use TLS on this port; check the port",
        ),
        (Some(good), None, "this port requires TLS; "),
    ];
    for (server, client, sentence) in cases {
        let node = Node::primary(match server {
            Some(identity) => options().identity(identity).tls_only(good.tls()),
            None => options(),
        });
        let address = node.address.to_string();
        let dir = node.dir.path();
        let mut tool_flags = flags(["--cacert", "--cert", "--key"], client);
        tool_flags.extend(client.map(|_| "--tls".to_owned()));
        for password in ["", "secret"] {
            let mut status = Command::new(binaries::idemctl());
            status.args(["status", &address, "--wait"]).args(&tool_flags);
            check(&run(status.env("REDISCLI_AUTH", password)), 1, sentence);
        }
        let mut fetch = Command::new(binaries::walctl());
        fetch.args(["fetch", &address, "--into"]).arg(dir.join("fetched"));
        check(&run(fetch.args(&tool_flags)), 1, sentence);
        let mut merge = Command::new(binaries::walctl());
        merge.args(["merge", "--to", &address]).arg(&node.data);
        check(&run(merge.args(&tool_flags)), 1, sentence);

        let follows = options().option("replicaof", &address);
        let replica = Node::new(
            "replica",
            match client {
                Some(identity) => follows.tls_links(identity),
                None => follows,
            },
        );
        let mut gateway = Command::new(binaries::gateway());
        gateway.args("--listen 127.0.0.1:0 --upstream http://127.0.0.1:1 --namespace n --scope fixed=s --principal auth-url=http://127.0.0.1:1".split(' '));
        gateway.args([
            "--store",
            &format!("{}://{address}", client.map_or("redis", |_| "rediss")),
        ]);
        gateway.args(flags(
            ["--store-ca-cert-file", "--store-cert-file", "--store-key-file"],
            client,
        ));
        replica.start_without_waiting().logged(sentence);
        Daemon::start(&mut gateway).logged(sentence);
    }
}

#[test]
fn a_running_node_with_the_wrong_ca_is_not_down() {
    let site = Site::create();
    let mut cluster = Cluster::three(&site.options());
    let primary = cluster.primary();
    let [victim, _] = cluster.others(primary);
    let stranger = Authority::new(site.dir.path(), "other-ca").issue("stranger");
    cluster[victim].kill();
    // The running nodes keep the files that they have loaded.
    let files = [
        (&stranger.cert, &site.identity.cert),
        (&stranger.key, &site.identity.key),
    ];
    let client = site.authority.issue("client");
    files
        .into_iter()
        .for_each(|(from, to)| _ = fs::copy(from, to).unwrap());
    cluster[victim].start();
    fs::write(cluster[primary].dir.path().join("password"), "tester").unwrap();
    let flags = flags(["--cacert", "--cert", "--key"], Some(&client)).join(" ");
    let output = idemctl(
        &cluster[primary],
        &format!("status ADDR --user tester --password-file password --tls {flags}"),
    );
    check(&output, 2, &format!("unverified on {}", cluster[victim].address));
    assert!(!output.stdout.contains("empty"), "{output:?}");
}
