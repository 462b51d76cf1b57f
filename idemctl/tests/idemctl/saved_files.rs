//! idemd, idemctl and walctl read each file as Windows and common editors save it.

use std::fs;
use std::process::Command;

use idem_client::internal::ring_mark;
use idem_client::{Encryption, KeyFile};
use idem_harness::certificates::Authority;
use idem_harness::cluster::Cluster;
use idem_harness::editors::Form;
use idem_harness::nodes::{Node, options};
use idem_harness::process::{Daemon, binaries};
use idem_harness::site::Site;
use idem_harness::wait::{TIMEOUT, wait_until};
use idem_protocol::idem::RESULT_BYTES_MAX;
use serde_json::{Value, json};

use crate::support::{
    abandon, abandon_request, abandoned_before, begin, check, idemctl, install, marked_owner, run, shell,
};

const RECEIPT: &str = "{\n  \"payer\": \"Zoë 😀\"\n}\n";

#[track_caller]
fn assert_receipt(node: &Node, key: &str) {
    let stored = serde_json::from_slice::<Value>(&begin(node, key.as_bytes()).1);
    assert_eq!(stored.ok(), Some(json!({"payer": "Zoë 😀"})), "{key}");
}

#[test]
fn configuration_users_passwords_and_certificates() {
    for form in Form::ALL {
        let site = Site::create();
        let [config, password] = ["idemd.toml", "password"].map(|name| site.dir.path().join(name));
        let options = site.options().option("config", &config);
        fs::write(&config, "maxclients = 77\n").unwrap();
        fs::write(&password, "tester\n").unwrap();
        form.rewrite_all(site.dir.path());
        let node = Node::primary(options);
        assert_eq!(node.info("maxclients"), "77", "{form:?}");

        let flags = format!(
            "--user tester --password-file {} {}",
            password.display(),
            site.client_flags().join(" ")
        );
        check(&idemctl(&node, &format!("status ADDR {flags}")), 0, "healthy");
        let backup = node.dir.path().join("backup");
        let mut fetch = Command::new(binaries::walctl());
        fetch.args(["fetch", &node.address.to_string(), "--into"]);
        let fetch = Daemon::start(fetch.arg(&backup).args(flags.split(' ')));
        wait_until("walctl has a copy", || {
            assert!(!fetch.has_exited(), "{form:?}: {}", fetch.stderr());
            backup.join("control").exists()
        });
    }
}

/// `cat` keeps the mark of each file, and adds no newline. A CA in the middle must not get lost.
#[test]
fn a_joined_file_of_certificates_keeps_each_of_them() {
    let site = Site::create();
    let node = Node::primary(options().identity(&site.identity).tls_only(site.identity.tls()));
    let other = Authority::new(site.dir.path(), "other-ca").ca_file;
    let [own, other] = [&site.identity.ca, &other].map(|path| fs::read_to_string(path).unwrap());
    let flags = site.client_flags().join(" ").replace("/ca.crt", "/joined.crt");
    for form in Form::ALL {
        let joined = [&other, &own, &other].map(|text| form.encode(text)).concat();
        fs::write(site.dir.path().join("joined.crt"), joined).unwrap();
        check(&idemctl(&node, &format!("status ADDR {flags}")), 0, "healthy");
    }
}

#[test]
fn a_reload_reads_the_same_forms() {
    let site = Site::create();
    let node = Node::primary(site.options());
    let users = site.dir.path().join("users.acl");
    fs::write(
        &users,
        "user new on >new\n".to_owned() + &fs::read_to_string(&users).unwrap(),
    )
    .unwrap();
    Form::Utf16.rewrite_all(site.dir.path());
    node.wait_for_log("reloaded the users");
    node.wait_for_log("reloaded the TLS certificates");
    assert_eq!(node.ask("AUTH new new"), "OK");
}

#[test]
fn nodes_agree_on_a_secret_in_different_forms() {
    const SECRET: &str = "the secret of all three nodes\n";
    let joined = ["a secret of only one node\n", SECRET].map(|text| Form::Marked.encode(text));
    let mut nodes = Cluster::nodes(&options());
    let files = [
        joined.concat(),
        Form::Utf16.encode(SECRET),
        Form::NoFinalNewline.encode(SECRET),
    ];
    for (node, bytes) in nodes.iter_mut().zip(files) {
        let path = node.dir.path().join("secret");
        fs::write(&path, bytes).unwrap();
        node.options = node.options.clone().option("cluster-secret-file", path);
    }
    Cluster::of(nodes).start().wait_until_whole();
}

#[test]
fn a_password_is_never_truncated_and_its_pipe_may_stay_open() {
    let node = Node::primary(options().option("requirepass", "pässword"));
    fs::write(node.dir.path().join("long"), "p".repeat(5000)).unwrap();
    fs::write(node.dir.path().join("latin1"), b"p\xe4ssword\n").unwrap();
    for (file, text) in [
        ("long", "limit of 4096 bytes"),
        ("latin1", "save the file as UTF-8"),
    ] {
        check(
            &idemctl(&node, &format!("status ADDR --password-file {file}")),
            1,
            text,
        );
    }
    for form in [Form::Marked, Form::Utf16] {
        let mut status = Command::new(binaries::idemctl());
        status.args([
            "status",
            &node.address.to_string(),
            "--password-file",
            "/dev/stdin",
        ]);
        let (status, mut stdin) = Daemon::start_with_input(&mut status);
        std::io::Write::write_all(&mut stdin, &form.encode("pässword\n")).unwrap();
        let code = status.wait_exit(TIMEOUT).and_then(|exit| exit.code());
        assert_eq!(code, Some(0), "{form:?}: {}", status.stderr());
    }
}

#[test]
fn a_key_ring() {
    let node = Node::primary(options());
    let (path, secret) = (node.dir.path().join("keys"), "1".repeat(64));
    let ring = format!(
        "{:#}\n",
        json!({"fingerprint_secret": secret, "current": "a", "keys": {"a": secret}})
    );
    fs::write(&path, &ring).unwrap();
    let mark = ring_mark(&Encryption::new(KeyFile::read(&path).unwrap()));
    let owner = marked_owner(&format!("enc-{}-", String::from_utf8(mark).unwrap()));
    for form in Form::ALL {
        form.write(&path, &ring);
        form.write(&node.dir.path().join("result"), RECEIPT);
        node.ask(&format!("IDEM {form:?} BEGIN f {owner} 600000"));
        let resolve = format!("resolve ADDR {form:?} --owner {owner} --force --completed result");
        check(
            &idemctl(&node, &format!("{resolve} --encryption-key-file keys")),
            0,
            "completed",
        );
        check(
            &idemctl(
                &node,
                &format!("inspect ADDR {form:?} --encryption-key-file keys"),
            ),
            0,
            "Zoë",
        );
    }
}

#[test]
fn a_result_is_text_unless_it_is_raw() {
    let node = Node::primary(options());
    let dir = node.dir.path();
    let ways = ["file", "stdin", "prefix", "ask", "replace"];
    let keys =
        Form::ALL.map(|form| ways.map(|way| ["text", "raw"].map(|kind| format!("{form:?}:{kind}:{way}:"))));
    abandon(&node, keys.iter().flatten().flatten());
    let before = abandoned_before(&node);
    install(&dir.join("ask"), r"printf '\357\273\277done\r\n'; cat result");
    for form in Form::ALL {
        form.write(&dir.join("result"), RECEIPT);
        for (kind, flag) in [("text", ""), ("raw", "--raw")] {
            let key = |way| format!("{form:?}:{kind}:{way}:");
            let mut client = node.client();
            let old = [
                b"IDEM",
                key("replace").as_bytes(),
                b"COMPLETE",
                b"f\xff",
                b"dead",
                b"0",
            ]
            .map(<[u8]>::to_vec);
            client.call(&old.each_ref().map(Vec::as_slice)).unwrap();
            let commands = [
                "resolve ADDR KEY --owner dead --completed result",
                "resolve ADDR KEY --owner dead --completed - < result",
                &format!("resolve ADDR --prefix KEY {before} --completed result --yes"),
                "resolve ADDR --prefix KEY --unnamed --ask ./ask --yes",
                "replace ADDR KEY --completed result --yes",
            ];
            for (key, command) in ways.map(key).iter().zip(commands) {
                check(
                    &idemctl(&node, &format!("{} {flag}", command.replace("KEY", key))),
                    0,
                    key,
                );
                match kind {
                    "raw" => assert_eq!(begin(&node, key.as_bytes()).1, form.encode(RECEIPT), "{key}"),
                    _ => assert_receipt(&node, key),
                }
            }
        }
    }
}

#[test]
fn the_limit_is_for_the_decoded_result_and_nothing_is_truncated() {
    let node = Node::primary(options());
    abandon(&node, ["k:"]);
    install(&node.dir.path().join("ask"), "echo done; cat result");
    let digits = |count| "1".repeat(count);
    let too_large = "more than 4194304 bytes";
    for (bytes, problem) in [
        (Form::Utf16.encode(&digits(RESULT_BYTES_MAX + 1)), Some(too_large)),
        // The file is below the limit, and its text is above it.
        (
            Form::Utf16.encode(&"€".repeat(RESULT_BYTES_MAX / 3 + 1)),
            Some(too_large),
        ),
        (
            b"\"caf\xe9\"".to_vec(),
            Some("not valid UTF-8; save the file as UTF-8, or pass --raw"),
        ),
        (Form::Utf16.encode(&digits(RESULT_BYTES_MAX)), None),
    ] {
        fs::write(node.dir.path().join("result"), bytes).unwrap();
        for (source, code, outcome) in [
            ("--prefix k: --unnamed --ask ./ask --dry-run", 2, "would-complete"),
            ("k: --owner dead --completed result", 1, "completed"),
        ] {
            let output = idemctl(&node, &format!("resolve ADDR {source}"));
            check(&output, problem.map_or(0, |_| code), problem.unwrap_or(outcome));
        }
    }
    assert!(begin(&node, b"k:").1 == digits(RESULT_BYTES_MAX).as_bytes());
}

#[test]
fn an_answer_may_have_a_mark_and_crlf_but_is_never_misread() {
    let node = Node::primary(options());
    let dir = node.dir.path();
    install(&dir.join("once"), "cat answer");
    install(&dir.join("stream"), "read question; cat answer");
    for form in Form::ALL {
        for program in ["once", "stream --stream"] {
            let key = format!("{form:?}:{}:", program.len());
            abandon(&node, [&key]);
            let line = json!({"key": key, "answer": "done", "result": format!("\u{feff}{RECEIPT}")});
            let answer = match program {
                "once" => format!("done\n{RECEIPT}"),
                _ => format!("{line}\n"),
            };
            form.write(&dir.join("answer"), &answer);
            let output = idemctl(
                &node,
                &format!("resolve ADDR --prefix {key} --unnamed --yes --ask ./{program}"),
            );
            if form == Form::Utf16 {
                check(&output, 2, "the line is not UTF-8");
                assert_eq!(begin(&node, key.as_bytes()).0, "abandoned");
            } else {
                check(&output, 0, "1 completed");
                assert_receipt(&node, &key);
            }
        }
    }
}

#[test]
fn only_a_json_body_loses_its_mark_without_a_question() {
    let node = Node::primary(options());
    abandon_request(&node, "k");
    Form::Marked.write(&node.dir.path().join("body"), RECEIPT);
    let resolve = format!(
        "resolve ADDR k --owner {} --completed body --http-status 200 --content-type",
        marked_owner("http-gateway-")
    );
    check(&idemctl(&node, &format!("{resolve} text/csv")), 1, "pass --raw");
    check(
        &idemctl(&node, &format!("{resolve} application/json")),
        0,
        "completed",
    );
}

#[test]
fn a_script_with_crlf_is_named_as_the_cause() {
    let node = Node::primary(options());
    abandon(&node, ["k:"]);
    let dir = node.dir.path();
    install(&dir.join("plain"), "echo not-done");
    let convert = r"sed 's/$/\r/' plain > ask; chmod +x ask";
    check(&run(shell(dir).arg(convert)), 0, "");
    let output = idemctl(&node, "resolve ADDR --prefix k: --unnamed --yes --ask ./ask");
    assert!(
        output.code != Some(0) && output.stderr.contains("LF line endings"),
        "{output:?}"
    );
}
