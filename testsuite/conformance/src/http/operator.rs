//! Abandoned requests: the resolver, and the operator with the runbook's own commands.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use idem_harness::process::binaries;
use idem_harness::process::program::{Output, run};
use idem_harness::wait::wait_until;
use serde_json::{Value, json};

use super::framework::Framework;
use super::provider::CHARGE;
use super::shop::{KEY, PAYMENTS, Shop, TIPS};
use crate::case::list;
use crate::records;

list!(operator, Shop:
    a_record_has_the_prefix_and_the_mark,
    the_resolver_gets_the_key_the_id_and_the_caller,
    the_resolver_completes_a_charged_request,
    the_resolver_repeats_an_unseen_request,
    the_runbooks_program_completes_a_charged_request,
    the_runbooks_program_aborts_an_unseen_request,
    a_mistyped_name_aborts_no_charged_request,
    the_runbook_completes_one_key,
    the_runbook_aborts_one_key,
    idemctl_shows_a_stored_response,
    idemctl_computes_the_key_of_a_request,
);

const RUNBOOK: &str = include_str!("../../../../docs/guides/runbook.md");

fn a_record_has_the_prefix_and_the_mark(shop: &mut Shop) {
    shop.first(&shop.payment(), 201);
    let key = shop.key().unwrap();
    assert!(key.starts_with("payments:"), "{key}");
    shop.assert_marks("");
}

fn the_resolver_gets_the_key_the_id_and_the_caller(shop: &mut Shop) {
    shop.abandon();
    shop.refuses(
        &shop.payment().set("idempotency-key", &format!("\"{KEY}\"")),
        409,
        "abandoned",
    );
    let expected = json!({"id": shop.charged_id(), "user": "ada", "key": KEY});
    assert_eq!(shop.provider.books().lookups, [expected]);
}

fn the_resolver_completes_a_charged_request(shop: &mut Shop) {
    shop.abandon();
    shop.provider.books().finding = "charged";
    assert_replays(shop, &json!({"charge": CHARGE}));
    assert_replays(shop, &json!({"charge": CHARGE}));
    assert_eq!(shop.provider.books().lookups.len(), 1);
}

fn the_resolver_repeats_an_unseen_request(shop: &mut Shop) {
    shop.abandon();
    shop.provider.books().finding = "never-seen";
    assert_runs_again(shop);
}

fn the_runbooks_program_completes_a_charged_request(shop: &mut Shop) {
    shop.abandon();
    let asked = ask_provider(shop, &shop.key().unwrap(), &shop.charged_id(), "bank");
    assert_eq!(asked.code, Some(0), "{asked:?}");
    assert_replays(shop, &json!({"receipt": 43}));
}

fn the_runbooks_program_aborts_an_unseen_request(shop: &mut Shop) {
    shop.abandon();
    // The provider knows another request of the route, which proves the derived name.
    let (key, charged_key) = (shop.key().unwrap(), "payments:{charged}");
    plant(
        shop,
        charged_key,
        ["fingerprint", "owner", "name"].map(|field| shop.field(field)),
    );
    let inspect = format!("idemctl inspect $ADDR '{charged_key}' --derive bank --json");
    let inspection: Value = serde_json::from_str(&operate_on(shop, &key, &inspect).stdout).unwrap();

    let asked = ask_provider(shop, &key, inspection["derived_id"].as_str().unwrap(), "bank");
    assert_eq!(asked.code, Some(0), "{asked:?}");
    assert_runs_again(shop);
}

/// The gateway's id does not depend on the name.
fn a_mistyped_name_aborts_no_charged_request(shop: &mut Shop) {
    shop.abandon();
    let asked = ask_provider(shop, &shop.key().unwrap(), &shop.charged_id(), "banks");
    if matches!(shop.framework, Framework::Gateway) {
        assert_replays(shop, &json!({"receipt": 43}));
    } else {
        assert_eq!(asked.code, Some(2), "{asked:?}");
        shop.refuses(&shop.payment(), 409, "abandoned");
        assert_eq!(shop.charges(), 1);
    }
}

fn the_runbook_completes_one_key(shop: &mut Shop) {
    shop.abandon();
    std::fs::write(shop.server.dir.path().join("receipt.json"), r#"{"receipt": 43}"#).unwrap();
    // Every retry would fail to read a result without a status.
    let bare = operate(shop, &runbook_command("--completed receipt.json"));
    assert!(
        bare.code == Some(1) && bare.stderr.contains("--http-status"),
        "{bare:?}"
    );
    succeeds(shop, &runbook_command("--completed receipt.json --http-status"));
    assert_replays(shop, &json!({"receipt": 43}));
}

fn the_runbook_aborts_one_key(shop: &mut Shop) {
    shop.abandon();
    assert!(succeeds(shop, &runbook_command("idemctl pending")).contains(&shop.key().unwrap()));
    let (shown, id) = (
        succeeds(shop, &runbook_command("\"$KEY\" --derive")),
        shop.charged_id(),
    );
    assert!(
        shown.contains(&id),
        "the provider knows {id}, and idemctl shows:\n{shown}"
    );
    succeeds(shop, &runbook_command("$OWNER\" --abort"));
    assert_runs_again(shop);
}

fn idemctl_shows_a_stored_response(shop: &mut Shop) {
    for (answer, status) in [("approve", 201), ("decline", 402)] {
        shop.reset_with(answer, status);
        shop.first(&shop.payment(), status);
        let shown = succeeds(shop, &runbook_command("\"$KEY\" --derive"));
        let has_status = |line: &str| line.split_whitespace().eq(["status", &status.to_string()]);
        assert!(shown.lines().any(has_status), "{shown}");
    }
}

/// A customer gives support only the `Idempotency-Key`.
fn idemctl_computes_the_key_of_a_request(shop: &mut Shop) {
    for route in [PAYMENTS, TIPS] {
        shop.reset();
        shop.first(&shop.request(route), 201);
        let identity = match (shop.framework, route) {
            (Framework::Spring, PAYMENTS) => "--namespace charge --no-scope",
            (Framework::Spring, _) => "--namespace tip --scope shop",
            (Framework::Gateway, _) => "--namespace shop --scope shop --auth-type gateway",
            _ => "--namespace shop --scope shop --auth-type Bearer",
        };
        let command = format!("idemctl key {KEY} --principal ada --prefix payments: {identity}");
        assert_eq!(succeeds(shop, &command).trim_end(), shop.key().unwrap());
    }
}

#[track_caller]
fn assert_replays(shop: &Shop, body: &Value) {
    let response = shop.send(&shop.payment());
    assert!(response.status() == 201 && response.is_replay(), "{response:?}");
    assert!(
        response
            .header("content-type")
            .unwrap()
            .starts_with("application/json"),
        "{response:?}"
    );
    assert_eq!(serde_json::from_str::<Value>(&response.body).unwrap(), *body);
    assert_eq!(shop.charges(), 1);
}

/// The second charge has the id of the first one, so a provider could deduplicate it.
#[track_caller]
fn assert_runs_again(shop: &Shop) {
    let first = shop.first(&shop.payment(), 201);
    shop.replay(&shop.payment(), &first);
    let charges = shop.provider.books().charges.clone();
    assert_eq!(charges[1..], charges[..1]);
}

/// Runs the runbook's `ask-provider` for the route of `key`, with a provider that has charged only `charged_id`.
fn ask_provider(shop: &Shop, key: &str, charged_id: &str, derive_name: &str) -> Output {
    let start = RUNBOOK.find("#!/bin/sh").unwrap();
    let (program, _) = RUNBOOK[start..].split_once("```").unwrap();
    let charged = r#"echo 'charged {"receipt": 43}'"#;
    let lookup =
        format!("#!/bin/sh\nif [ \"$1\" = '{charged_id}' ]; then {charged}; else echo never-seen; fi");
    install(&shop.server.dir.path().join("ask-provider"), program);
    install(&shop.server.dir.path().join("my-provider-lookup"), &lookup);
    let name = records::field(&shop.server, key, "name").unwrap();
    let command = runbook_command("--ask ./ask-provider --derive")
        .replace("shop POST /payments", &name)
        .replace("--derive bank", &format!("--derive {derive_name}"));
    // A person would answer the question after the preview.
    operate_on(shop, key, &(command + " --yes"))
}

/// Writes an abandoned request.
fn plant(shop: &Shop, key: &str, [fingerprint, owner, name]: [String; 3]) {
    let begin = ["IDEM", key, "BEGIN", &fingerprint, &owner, "600000"];
    shop.call(&[&begin[..], &["HOLD", "1", "KEEP", "SLIDING", "NAME", &name]].concat());
    let begun_usec = shop.server.number("server_time_usec");
    wait_until("the hold has ended", || {
        shop.server.number("server_time_usec") > begun_usec + 1000
    });
}

/// A child of another thread could inherit a file that this process has open for writing, and make its start fail.
fn install(path: &Path, program: &str) {
    assert_eq!(
        run(Command::new("tee").arg(path), program.as_bytes()).code,
        Some(0)
    );
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
}

/// The runbook's first command that contains `words`, with variables in place of its address, its key and its owner, and with
/// the name that the applications derive.
fn runbook_command(words: &str) -> String {
    let with_variables = |line: &str| {
        let arguments = line.split_whitespace().map(|argument| match argument {
            "127.0.0.1:6379" => "$ADDR",
            "charge" | "NAME" => "bank",
            _ if argument.starts_with("payments:charge:1") || argument.starts_with("'payments:{") => {
                "\"$KEY\""
            }
            _ if argument.starts_with("idemd1:") => "\"$OWNER\"",
            _ => argument,
        });
        Vec::from_iter(arguments).join(" ")
    };
    let page = RUNBOOK.replace("\\\n", "");
    let commands = page.lines().map(|line| line.trim_start_matches("$ "));
    let commands = commands.filter(|line| line.starts_with("idemctl "));
    let found = commands.map(with_variables).find(|line| line.contains(words));
    found.expect(words)
}

fn operate(shop: &Shop, command: &str) -> Output {
    operate_on(shop, &shop.key().unwrap(), command)
}

fn operate_on(shop: &Shop, key: &str, command: &str) -> Output {
    let (directory, programs) = (shop.server.dir.path(), binaries::idemctl().parent().unwrap());
    let path = format!(
        "{}:{}:{}",
        programs.display(),
        directory.display(),
        std::env::var("PATH").unwrap()
    );
    let mut shell = Command::new("sh");
    shell
        .args(["-c", command])
        .current_dir(directory)
        .env("PATH", path);
    let record = shop.server.ask(&format!("IDEM {key} INSPECT"));
    let owner = record.split(' ').skip_while(|word| *word != "owner").nth(1);
    shell
        .env("ADDR", shop.server.address.to_string())
        .env("OWNER", owner.expect(&record))
        .env("KEY", key);
    run(&mut shell, b"")
}

/// Returns the command's stdout.
#[track_caller]
fn succeeds(shop: &Shop, command: &str) -> String {
    let output = operate(shop, command);
    assert_eq!(output.code, Some(0), "{command}: {output:?}");
    output.stdout
}
