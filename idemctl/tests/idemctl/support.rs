use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use idem_client::internal::derive_for_request;
use idem_harness::nodes::Node;
use idem_harness::process::program::{self, Output};
use idem_harness::wait::wait_until;
use idem_http_format::hash::GATEWAY_NAME;
use serde_json::Value;

pub(crate) const IDEMCTL: &str = env!("CARGO_BIN_EXE_idemctl");
pub(crate) const HOUR_MS: u64 = 3_600_000;

/// Keys and results that could attack a terminal, a shell or a web page.
pub(crate) const HOSTILE: [&[u8]; 8] = [
    b"",
    b" a 'b' \"c\" * [",
    b"\0\xff\xfe\r\n",
    b"\\x41\\n\\",
    b"$(exit 1); --help",
    b"\x1b]0;title\x07\x1b[2J\xc2\x9b1m",
    b"<img src=x onerror=alert(1)></script>",
    "é\u{85}\u{2028}\u{202e}😀".as_bytes(),
];

/// A shell in `dir` that finds idemctl. It can run the commands that idemctl and the manuals suggest.
pub(crate) fn shell(dir: &Path) -> Command {
    let mut command = Command::new("sh");
    let path = format!(
        "{}:{}",
        Path::new(IDEMCTL).parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    command
        .current_dir(dir)
        .env("PATH", path)
        .env_remove("REDISCLI_AUTH")
        .arg("-c");
    command
}

/// Runs `idemctl ARGUMENTS` in the node's test directory, with `ADDR` as its address.
pub(crate) fn idemctl(node: &Node, arguments: &str) -> Output {
    let line = format!("idemctl {}", arguments.replace("ADDR", &node.address.to_string()));
    run(shell(node.dir.path()).arg(line))
}

/// Runs idemctl in a terminal. When it asks its question, sends the commands `meanwhile`, and then types `answer`.
pub(crate) fn in_terminal(node: &Node, arguments: &str, meanwhile: &str, answer: &str) -> Output {
    let arguments = arguments.replace("ADDR", &node.address.to_string());
    let line = format!(
        "{{ until [ -e go ]; do sleep 0.02; done; echo {answer}; }} | script -qfec 'idemctl {arguments}' screen"
    );
    let [screen, go] = ["screen", "go"].map(|name| node.dir.path().join(name));
    let output = std::thread::scope(|scope| {
        let running = scope.spawn(|| program::run(shell(node.dir.path()).arg(line), b""));
        wait_until("idemctl asks", || {
            fs::read_to_string(&screen).is_ok_and(|text| text.contains("[y/N]"))
        });
        node.ask(meanwhile);
        fs::write(&go, "").unwrap();
        running.join().unwrap()
    });
    fs::remove_file(screen).and(fs::remove_file(go)).unwrap();
    output
}

/// Also asserts that the output is harmless in a terminal.
pub(crate) fn run(command: &mut Command) -> Output {
    let output = program::run(command, b"");
    let is_harmful =
        |letter: char| (letter.is_control() && letter != '\n') || "\u{fffd}\u{2028}\u{202e}".contains(letter);
    assert!(
        !output.stdout.contains(is_harmful) && !output.stderr.contains(is_harmful),
        "{output:?}"
    );
    output
}

/// Asserts the exit code, and that stdout or stderr contains `text`.
#[track_caller]
pub(crate) fn check(output: &Output, code: i32, text: &str) {
    let has_text = output.stdout.contains(text) || output.stderr.contains(text);
    assert!(
        output.code == Some(code) && has_text,
        "expected {code} and `{text}`: {output:?}"
    );
}

#[track_caller]
pub(crate) fn json_lines(output: &Output) -> Vec<Value> {
    output
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// The first word of the reply to a BEGIN of the owner `dead`, and the rest.
pub(crate) fn begin(node: &Node, key: &[u8]) -> (String, Vec<u8>) {
    let reply = node
        .client()
        .call(&[
            b"IDEM",
            key,
            b"BEGIN",
            b"f\xff",
            b"dead",
            b"86400000",
            b"HOLD",
            b"1",
        ])
        .unwrap();
    let mut items = reply
        .as_items()
        .unwrap()
        .iter()
        .map(|item| item.as_bytes().unwrap().to_vec());
    (
        String::from_utf8(items.next().unwrap()).unwrap(),
        items.next().unwrap_or_default(),
    )
}

/// Begins operations, and returns when their holds have ended. No client retries them.
pub(crate) fn abandon(node: &Node, keys: impl IntoIterator<Item: AsRef<[u8]>>) {
    for key in keys {
        assert_eq!(begin(node, key.as_ref()).0, "acquired");
    }
    wait_for_holds(node);
}

/// The owner of a library's attempt with `marks`, such as `http-`.
pub(crate) fn marked_owner(marks: &str) -> String {
    format!("idemd1:{marks}9f86d081884c7d659a2feaa0c55ad015@web-3:4711")
}

/// Like [`abandon`], for a request of the gateway with the fingerprint `f`. Returns its derived id.
pub(crate) fn abandon_request(node: &Node, key: &str) -> String {
    let owner = marked_owner("http-gateway-");
    let begin = format!("IDEM {key} BEGIN f {owner} 86400000 HOLD 1 KEEP");
    assert_eq!(node.ask(&begin), "[acquired]");
    wait_for_holds(node);
    derive_for_request(GATEWAY_NAME, key.as_bytes(), b"f").unwrap()
}

/// A BEGIN of the owner `dead`, with a retention of one day. An age above nine tenths of that is in doubt.
pub(crate) fn begin_kept(key: &str, age_ms: u64) -> String {
    format!("IDEM {key} BEGIN f dead 86400000 HOLD 1 KEEP AGE {age_ms}")
}

/// Like [`abandon`], with KEEP. Each key comes with its age in milliseconds.
pub(crate) fn abandon_kept<'a>(node: &Node, operations: impl IntoIterator<Item = (&'a str, u64)>) {
    let commands = operations
        .into_iter()
        .map(|(key, age_ms)| begin_kept(key, age_ms));
    node.ask(&Vec::from_iter(commands).join("; "));
    wait_for_holds(node);
}

/// A new server's horizon would put every operation with an age in doubt.
pub(crate) fn without_horizon(node: Node) -> Node {
    assert_eq!(node.ask("HORIZON CLEAR"), "OK");
    node
}

pub(crate) fn wait_for_holds(node: &Node) {
    let now = node.number("server_time_usec");
    wait_until("the holds have ended", || {
        node.number("server_time_usec") > now + 1000
    });
}

/// The flag `--abandoned-before` with a time after every hold that has ended.
pub(crate) fn abandoned_before(node: &Node) -> String {
    // idemctl counts the delay of a reply as a difference of the clocks, and so excludes the holds just before the time.
    let time_ms = node.number("server_time_usec") / 1000 + 500;
    wait_until("the time has passed", || {
        node.number("server_time_usec") / 1000 > time_ms + 10
    });
    format!("--abandoned-before {time_ms}")
}

pub(crate) fn install(path: &Path, script: &str) {
    // A direct write could leak its descriptor into a concurrent fork, and running the file would then fail.
    program::run(
        Command::new("tee").arg(path),
        format!("#!/bin/sh\n{script}\n").as_bytes(),
    );
    fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
}
