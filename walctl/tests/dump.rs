//! `walctl dump`: output, filters and exit codes.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use crate::support::*;
use idem_wal::lock::DirLock;

fn dump(log: &TestLog, options: &[&str]) -> std::process::Output {
    let dir = log.path().to_str().unwrap();
    walctl(&[&["dump", dir], options].concat())
}

#[test]
fn every_opcode_prints_as_text_and_json() {
    let log = sample();
    for (name, options) in [
        ("dump.txt", &[][..]),
        ("dump-values-frames.txt", &["--values", "--frames"]),
        ("dump.jsonl", &["--json"]),
        ("dump-values-frames.jsonl", &["--json", "--values", "--frames"]),
    ] {
        let output = dump(&log, options);
        assert_eq!((code(&output), stderr(&output)), (0, String::new()), "{name}");
        check_golden(name, &stdout(&output));
    }
}

/// Checks the selected lines, written as `name key #tx_index`.
fn check_filter(log: &TestLog, options: &[&str], expected: &[&str]) {
    let output = dump(log, &[options, &["--json"]].concat());
    assert_eq!(code(&output), 0, "{options:?}: {}", stderr(&output));
    let lines: Vec<String> = objects(&output)
        .iter()
        .map(|line| {
            let text = |field: &str| {
                line[field]
                    .as_str()
                    .map(|text| format!(" {text}"))
                    .unwrap_or_default()
            };
            let part = line["tx_index"]
                .as_u64()
                .map(|index| format!(" #{index}"))
                .unwrap_or_default();
            format!("{}{}{part}", &text("name")[1..], text("key"))
        })
        .collect();
    assert_eq!(lines, expected, "{options:?}");
    // The text output has the same lines.
    let human = dump(log, options);
    assert_eq!(stdout(&human).lines().count(), expected.len(), "{options:?}");
    let none = stderr(&human).contains("no record matches");
    assert_eq!(none, expected.is_empty(), "{options:?}");
}

#[test]
fn filters_select_the_right_records() {
    let log = sample();
    let pay_1 = ["IdempotencyPut pay:1", "IdempotencyPut pay:1"];
    let pay_2 = ["IdempotencyPut pay:2", "IdempotencyPut pay:2"];
    let parts = ["StringPut a #0", "IdempotencyPut pay:3 #1", "Delete a #2"];
    let binary = format!("StringPut {BINARY_KEY_TEXT}");
    let lsn_of = |nth: usize| objects(&dump(&log, &["--json"]))[nth]["lsn"].to_string();

    check_filter(&log, &["--key", "pay:1"], &pay_1);
    check_filter(&log, &["--key", "pay:"], &[]);
    check_filter(&log, &["--key", "pay:3"], &parts[1..2]);
    check_filter(&log, &["--key", BINARY_KEY_TEXT], &[&binary]);
    check_filter(&log, &["--prefix", "\\x00"], &[&binary]);
    check_filter(&log, &["--prefix", "pay:2"], &pay_2);
    check_filter(&log, &["--prefix", "pay:", "--key", "user:1"], &[]);
    check_filter(
        &log,
        &["--opcode", "53"],
        &[pay_1[0], pay_1[1], pay_2[0], pay_2[1], parts[1]],
    );
    check_filter(&log, &["--opcode", "deadlineput"], &["DeadlinePut greeting"]);
    check_filter(&log, &["--opcode", "32"], &parts);
    check_filter(
        &log,
        &["--opcode", "Transaction", "--key", "a"],
        &[parts[0], parts[2]],
    );
    check_filter(&log, &["--opcode", "48"], &["EpochStart"]);
    check_filter(&log, &["--db", "3"], &[pay_2[0], pay_2[1], "FlushDb", "FlushAll"]);
    check_filter(&log, &["--db", "1"], &["FlushAll", parts[1]]);
    check_filter(&log, &["--db", "1", "--opcode", "53"], &[parts[1]]);

    // An lsn range excludes its end.
    check_filter(&log, &["--to-lsn", &lsn_of(1)], &["EpochStart"]);
    check_filter(&log, &["--from-lsn", &lsn_of(1), "--to-lsn", &lsn_of(3)], &pay_1);
    check_filter(&log, &["--from-lsn", "1", "--to-lsn", &lsn_of(2)], &pay_1[..1]);
    check_filter(
        &log,
        &["--from-lsn", &lsn_of(13)],
        &[&parts[..], &[&binary]].concat(),
    );
    check_filter(&log, &["--from-lsn", "18446744073709551615"], &[]);
    check_filter(&log, &["--to-lsn", "0"], &[]);

    // A time range includes both ends.
    check_filter(&log, &["--to-time", "2026-01-01T00:00:00Z"], &["EpochStart"]);
    check_filter(
        &log,
        &[
            "--from-time",
            "2026-01-01T01:00:01.005+01:00",
            "--to-time",
            "1767225601006",
        ],
        &["Clock", "FlushDb"],
    );
    check_filter(&log, &["--from-time", "1767225602001"], &[&binary]);
    check_filter(&log, &["--from-time", "2027-01-01T00:00:00Z"], &[]);
    check_filter(&log, &["--to-time", "2025-01-01T00:00:00Z"], &[]);
}

#[test]
fn wrong_values_are_refused_before_anything_is_read() {
    for (options, message) in [
        (["--from-time", "2026-01-01T00:00:00"], "with an offset"),
        (["--to-time", "2026-01-01"], "with an offset"),
        (
            ["--from-time", "2026-01-01T00:00:00+25:00"],
            "from -23:59 to +23:59",
        ),
        (
            ["--from-time", "2026-02-29T00:00:00Z"],
            "no such day or time of day",
        ),
        (["--to-time", "-5"], "-5"),
        (["--from-time", "1767225600"], "not seconds"),
        (["--to-time", "20260101"], "RFC 3339"),
        (["--from-lsn", "abc"], "position in the log"),
        (["--opcode", "99"], "53 IdempotencyPut"),
        (["--db", "256"], "--db"),
        (["--key", "\\q"], "backslash"),
        (["--follow", "x"], "unexpected argument"),
        (["--past-damage", "x"], "unexpected argument"),
    ] {
        let output = walctl(&[&["dump", "/nonexistent"], &options[..]].concat());
        assert_eq!(code(&output), 64, "{options:?}");
        assert!(
            stderr(&output).contains(message),
            "{options:?}: {}",
            stderr(&output)
        );
        assert_eq!(stdout(&output), "");
    }
}

#[test]
fn a_printed_key_can_be_used_as_a_filter() {
    let mut log = TestLog::new(0);
    let keys: Vec<Vec<u8>> = (0..=255u8)
        .map(|byte| vec![byte])
        .chain([
            b"-k".to_vec(),
            b"--key".to_vec(),
            "grüße 漢字 🦀".as_bytes().to_vec(),
            "\u{9b}31m".as_bytes().to_vec(),
            b"\\x00".to_vec(),
            Vec::new(),
            vec![0x80; 200_000],
        ])
        .collect();
    let records: Vec<_> = keys.iter().map(|key| (0, 0, string(key, key))).collect();
    log.group(&records);
    let printed = objects(&dump(&log, &["--json", "--values", "--opcode", "1"]));
    assert_eq!(printed.len(), keys.len());
    // A sample keeps the number of processes small. The codec's tests cover every byte.
    for (line, key) in printed
        .iter()
        .zip(&keys)
        .filter(|(_, key)| key.len() != 1 || key[0] % 16 < 2)
    {
        assert_eq!(line["key"], line["value"]);
        let text = line["key"].as_str().unwrap();
        if text.len() > 100_000 {
            // Too long for a command-line argument.
            continue;
        }
        let found = objects(&dump(&log, &["--json", "--key", text]));
        assert_eq!(found.len(), 1, "{key:02x?} as {text}");
        assert_eq!(found[0]["key"], line["key"]);
    }
}

#[test]
fn dump_reads_across_segments() {
    let mut log = TestLog::new(0);
    let value = vec![b'v'; 20_000];
    for number in 0..12u8 {
        log.group(&[(u64::from(number), 0, string(&[b'a' + number], &value))]);
    }
    assert!(log.segments().len() > 3);
    let lines = objects(&dump(&log, &["--json", "--frames"]));
    let keys: String = lines.iter().filter_map(|line| line["key"].as_str()).collect();
    assert_eq!(keys, "abcdefghijkl");
    // --from-lsn does not read earlier segments.
    std::fs::write(&log.segments()[0], b"no segment at all").unwrap();
    let from = lines.last().unwrap()["lsn"].to_string();
    let output = dump(&log, &["--json", "--from-lsn", &from]);
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    assert_eq!(objects(&output)[0]["key"], "l");
    let output = dump(&log, &[]);
    assert_eq!(code(&output), 5);
    assert!(
        stderr(&output).contains("00000000000000000000.wal offset 0"),
        "{}",
        stderr(&output)
    );
}

/// The fixture has no committed floor, so only the length of the file shows the loss.
#[test]
fn no_reader_takes_a_truncated_log_for_a_whole_one() {
    let root = tempfile::tempdir().unwrap();
    let [cut, whole] = ["shorter-copy", "killed"].map(|name| {
        crate::support::fixtures::copy(name, &root.path().join(name));
        root.path().join(name).to_str().unwrap().to_owned()
    });
    for arguments in [
        &["dump", &cut][..],
        &["history", &cut, "order:4715"],
        &["stat", &cut],
        &["diff", &cut, &whole],
    ] {
        assert_eq!(code(&crate::support::walctl(arguments)), 5, "{arguments:?}");
    }
}

#[test]
fn damage_is_reported_with_its_location() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, string(b"first", b"1"))]);
    let end = log.group(&[(2, 0, string(b"second", b"2"))]);
    log.group(&[(3, 0, string(b"third", b"3"))]);
    let at = log.find(b"third");
    log.damage(|bytes| bytes[at] ^= 1);
    let output = dump(&log, &[]);
    assert_eq!(code(&output), 2);
    assert_eq!(stdout(&output).lines().count(), 3, "valid records are printed");
    let message = stderr(&output);
    for part in [
        "wal/00000000000000000000.wal offset ".to_owned(),
        format!("lsn {end} to {}: the frame contains a corrupt record", log.end()),
        "CRC ".to_owned(),
        format!("walctl verify {}", log.path().display()),
    ] {
        assert!(message.contains(&part), "{part:?} in {message}");
    }
    // In a live directory, the last frame may still be in progress.
    let _server = DirLock::exclusive(log.path(), std::time::Duration::ZERO).unwrap();
    assert_eq!(code(&dump(&log, &[])), 0);
}

#[test]
fn a_directory_without_a_log_is_an_error() {
    let empty = tempfile::tempdir().unwrap();
    let output = walctl(&["dump", empty.path().to_str().unwrap()]);
    assert_eq!((code(&output), stdout(&output)), (1, String::new()));
    assert!(stderr(&output).contains("contains no log"), "{}", stderr(&output));
}

#[test]
fn closing_the_pipe_midway_is_success() {
    let mut log = TestLog::new(0);
    let keys: Vec<[u8; 8]> = (0..4000u64).map(u64::to_be_bytes).collect();
    for keys in keys.chunks(400) {
        let records: Vec<_> = keys.iter().map(|key| (1, 0, string(key, b"value"))).collect();
        log.group(&records);
    }
    for json in [&[][..], &["--json"]] {
        let mut walctl = start(command(&["dump", log.path().to_str().unwrap()]).args(json));
        assert_contains(&walctl.next_line().unwrap(), "EpochStart");
        walctl.close_stdout();
        let output = walctl.finish();
        assert_eq!((code(&output), stderr(&output)), (0, String::new()));
    }
}

#[test]
fn a_failed_write_to_stdout_is_an_error() {
    let log = sample();
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let output = start(command(&["dump", log.path().to_str().unwrap()]).stdout(full)).finish();
    assert_eq!(code(&output), 1);
    assert!(
        stderr(&output).contains("writing to stdout"),
        "{}",
        stderr(&output)
    );
}

/// Keys with invisible characters, and their text form.
const DECEPTIVE: [(&str, &str); 7] = [
    ("pay\u{202e}1", "pay\\xe2\\x80\\xae1"),
    ("pay\u{2066}1\u{2069}", "pay\\xe2\\x81\\xa61\\xe2\\x81\\xa9"),
    ("\u{200e}pay\u{200f}", "\\xe2\\x80\\x8epay\\xe2\\x80\\x8f"),
    ("pay\u{2028}1", "pay\\xe2\\x80\\xa81"),
    ("\u{feff}pay", "\\xef\\xbb\\xbfpay"),
    ("pay\u{200b}1", "pay\\xe2\\x80\\x8b1"),
    ("pay\u{9b}2J", "pay\\xc2\\x9b2J"),
];

#[test]
fn invisible_characters_are_escaped_in_text_only() {
    let mut log = TestLog::new(0);
    let records: Vec<_> = DECEPTIVE
        .iter()
        .map(|(key, _)| {
            let owner = key.as_bytes();
            (0, 0, pending(key.as_bytes(), 60_000, b"fp", owner))
        })
        .collect();
    log.group(&records);
    let human = stdout(&dump(&log, &["--opcode", "53"]));
    let json = stdout(&dump(&log, &["--opcode", "53", "--json"]));
    assert_eq!(human.lines().count(), DECEPTIVE.len());
    for (((raw, shown), line), object) in DECEPTIVE.iter().zip(human.lines()).zip(json.lines()) {
        assert!(line.is_ascii(), "{line:?}");
        assert_eq!(
            line.matches(shown).count(),
            2,
            "{shown} as key and as owner in {line}"
        );
        let object: serde_json::Value = serde_json::from_str(object).unwrap();
        let text = object["key"].as_str().unwrap();
        assert_eq!(&text, if raw.contains('\u{9b}') { shown } else { raw });
        // All three forms find the key.
        for given in [shown, text, raw] {
            let found = objects(&dump(&log, &["--json", "--key", given]));
            assert_eq!(found.len(), 1, "{given:?}");
            assert_eq!(found[0]["key"], text);
        }
        let dir = log.path().to_str().unwrap();
        for options in [&[][..], &["--values"]] {
            let history = walctl(&[&["history", dir, raw], options].concat());
            assert!(stdout(&history).is_ascii(), "{}", stdout(&history));
        }
        let nothing = stderr(&walctl(&["history", dir, &format!("{raw}?")]));
        assert!(nothing.is_ascii() && nothing.contains(shown), "{nothing}");
    }
    let stat = stdout(&walctl(&["stat", log.path().to_str().unwrap()]));
    assert!(stat.is_ascii(), "{stat}");
}

#[test]
fn keys_can_be_passed_as_raw_bytes() {
    let mut log = TestLog::new(0);
    let key = b"\xff\xfe\\\x80";
    log.group(&[(0, 0, string(key, b"1")), (0, 0, string(b"other", b"1"))]);
    // A literal backslash must be doubled.
    let given = OsStr::from_bytes(b"\xff\\xfe\\\\\x80");
    let dir = log.path().as_os_str();
    let run = |arguments: &[&OsStr]| start(command(&[]).args(arguments)).finish();
    let of = |message: &[&'static str]| -> Vec<&'static OsStr> {
        message.iter().map(|word| OsStr::new(*word)).collect()
    };
    for (before, after) in [
        (of(&["dump", "--json", "--key"]), vec![given, dir]),
        (
            of(&["dump", "--json", "--prefix"]),
            vec![OsStr::from_bytes(b"\xff"), dir],
        ),
        (of(&["history", "--json"]), vec![dir, given]),
        (of(&["replay", "--json", "--key"]), vec![given, dir]),
    ] {
        let arguments = [before, after].concat();
        let output = run(&arguments);
        assert_eq!(code(&output), 0, "{arguments:?}: {}", stderr(&output));
        let lines = objects(&output);
        assert_eq!(
            (lines.len(), &lines[0]["key"]),
            (1, &"\\xff\\xfe\\\\\\x80".into())
        );
    }
    let output = run(&[OsStr::new("history"), dir, OsStr::from_bytes(b"\xff\\q")]);
    assert_eq!(code(&output), 64);
    assert!(
        stderr(&output).contains("backslash at byte 1 "),
        "{}",
        stderr(&output)
    );
}

#[test]
fn a_time_limit_after_the_log_is_not_an_error() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, string(b"a", b"1"))]);
    log.write_proof();
    let _server = DirLock::exclusive(log.path(), std::time::Duration::ZERO).unwrap();
    for time in ["2026-02-01T00:00:00Z", "2300-01-01T00:00:00Z"] {
        let output = dump(&log, &["--json", "--to-time", time]);
        let understood = format!(
            "walctl: reading the records until {}\n",
            time.replace('Z', ".000Z")
        );
        assert_eq!((code(&output), stderr(&output)), (0, understood));
        assert_eq!(objects(&output).len(), 2);
    }
}
