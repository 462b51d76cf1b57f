//! `--encryption-key-file` of `resolve`, `replace` and `inspect`.

use std::fs;
use std::time::Duration;

use idem_client::internal::ring_mark;
use idem_client::{Encryption, IdempotentExecutor, KeyFile, RedisStore};
use idem_harness::nodes::{Node, options};
use idem_harness::wait::wait_until;
use idem_protocol::idem::RESULT_BYTES_MAX;
use serde_json::json;

use crate::support::{abandon, check, idemctl, install, json_lines, marked_owner};

/// A server with two key files. The second one has destroyed the key of the first.
fn server() -> Node {
    let node = Node::primary(options());
    let secret = "1".repeat(64);
    for (name, current, keys) in [
        ("keys", "old", json!({"old": secret})),
        ("rotated", "new", json!({"old": null, "new": secret})),
    ] {
        let file = json!({"fingerprint_secret": secret, "current": current, "keys": keys});
        fs::write(node.dir.path().join(name), file.to_string()).unwrap();
    }
    fs::write(node.dir.path().join("result"), "\"receipt\"").unwrap();
    node
}

fn abandon_encrypting(node: &Node, key: &str, fingerprint: &str, marks: &str) -> String {
    let encryption = Encryption::new(KeyFile::read(node.dir.path().join("keys")).unwrap());
    let mark = String::from_utf8(ring_mark(&encryption)).unwrap();
    let begin = |owner| node.ask(&format!("IDEM {key} BEGIN {fingerprint} {owner} 600000 HOLD 1"));
    let owner = marked_owner(&format!("enc-{mark}-{marks}"));
    begin(owner.clone());
    wait_until("the hold has ended", || {
        begin("other".to_owned()).contains("abandoned")
    });
    owner
}

#[tokio::test]
async fn a_worker_replays_the_results_that_resolve_and_replace_have_encrypted() {
    let node = server();
    let encryption = Encryption::new(KeyFile::read(node.dir.path().join("keys")).unwrap());
    let fingerprint = String::from_utf8(encryption.fingerprint(b"request")).unwrap();
    let [owner, ..] = ["pay:1", "pay:2", "large"].map(|key| abandon_encrypting(&node, key, &fingerprint, ""));
    let foreign = marked_owner("enc-01234567-");
    node.ask(&format!("IDEM foreign BEGIN f {foreign} 600000 HOLD 1"));
    abandon(&node, ["plain"]);
    install(&node.dir.path().join("ask"), "echo done; cat result");
    fs::write(node.dir.path().join("large"), vec![b'1'; RESULT_BYTES_MAX]).unwrap();
    let resolve = |arguments: &str| {
        let arguments = arguments.replace("OWNER", &owner).replace("FOREIGN", &foreign);
        idemctl(&node, &format!("resolve ADDR {arguments}"))
    };
    for arguments in [
        "pay:1 --owner OWNER --completed result",
        "--prefix pay: --unnamed --ask ./ask --yes",
    ] {
        check(&resolve(arguments), 2, "pass --encryption-key-file");
    }
    for (arguments, code, text) in [
        ("pay:1 --owner OWNER --completed result", 0, "completed"),
        ("pay:1 --owner OWNER --completed result", 0, "completed"),
        (
            "pay:1 --owner OWNER --completed keys",
            2,
            "another client has completed",
        ),
        ("--prefix pay: --unnamed --ask ./ask --yes", 0, "1 completed"),
        (
            "plain --owner dead --completed result",
            2,
            "does not encrypt results",
        ),
        (
            "foreign --owner FOREIGN --completed result",
            2,
            "another fingerprint_secret",
        ),
        (
            "large --owner OWNER --completed large",
            2,
            "the encrypted result has more than",
        ),
    ] {
        check(
            &resolve(&format!("{arguments} --encryption-key-file keys")),
            code,
            text,
        );
    }
    let store = RedisStore::open(format!("redis://{}", node.address).as_str()).unwrap();
    let once = IdempotentExecutor::builder(store, "pay:").retry_for(Duration::from_secs(60));
    let once = once.encryption(encryption).build().unwrap();
    for key in ["1", "2"] {
        let again = once
            .call(key, "request")
            .run_once(async || Ok::<_, ()>("a second run".to_owned()));
        assert_eq!(again.await.unwrap(), "receipt");
    }

    fs::write(node.dir.path().join("erased"), "\"erased\"").unwrap();
    let replace = |flags| {
        idemctl(
            &node,
            &format!("replace ADDR pay:1 --completed erased --yes {flags}"),
        )
    };
    check(&replace(""), 2, "pass --encryption-key-file");
    check(&replace("--encryption-key-file rotated"), 0, "key was destroyed");
    check(&replace("--encryption-key-file keys"), 0, "replaced");
    check(
        &replace("--encryption-key-file keys"),
        0,
        "old result   \"erased\"",
    );
    assert!(!node.ask("GET pay:1").contains("erased"));
    let again = once
        .call("1", "request")
        .run_once(async || Ok::<_, ()>("a second run".to_owned()));
    assert_eq!(again.await.unwrap(), "erased");
}

#[test]
fn inspect_decrypts_a_result_or_names_its_key() {
    let node = server();
    let key = "idem:http:v1:a";
    let owner = abandon_encrypting(&node, key, "f", "http-");
    let resolve = format!(
        "resolve ADDR {key} --owner {owner} --completed result --http-status 201 --encryption-key-file"
    );
    check(
        &idemctl(&node, &format!("{resolve} result")),
        1,
        "--encryption-key-file: the key file result",
    );
    check(&idemctl(&node, &format!("{resolve} keys")), 0, "completed");
    let inspect = |flags| idemctl(&node, &format!("inspect ADDR {key} {flags}"));
    check(
        &inspect("--encryption-key-file keys"),
        0,
        "status       201\nheader       content-length: 9\nbody         \"receipt\"",
    );
    check(&inspect("--encryption-key-file rotated"), 2, "key was destroyed");
    check(
        &inspect("--encryption-key-file rotated --json"),
        2,
        "key was destroyed",
    );
    check(&inspect(""), 0, "encrypted    under the key old");
    check(&inspect(""), 0, "needs --encryption-key-file");
    let line = &json_lines(&inspect("--json"))[0];
    assert_eq!(
        (&line["result"], &line["encryption_key_id"]),
        (&json!(null), &json!("old"))
    );
}
