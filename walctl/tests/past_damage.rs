//! `walctl dump --past-damage`: every record is either printed or inside a reported gap.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Output;

use crate::support::memory::with_memory_limit;
use crate::support::*;
use idem_protocol::wal::{FrameHeader, SegmentHeader};
use idem_protocol::{Lsn, UnixMs};

fn dump(dir: &Path, options: &[&str]) -> Output {
    walctl(
        &[
            &["dump", dir.to_str().unwrap(), "--past-damage", "--json"],
            options,
        ]
        .concat(),
    )
}

/// The lsn ranges that stderr reports as skipped.
fn skipped(message: &str) -> Vec<(u64, u64)> {
    let lines = message
        .lines()
        .filter(|line| line.starts_with("walctl: skipped: "));
    lines
        .map(|line| {
            let (_, lsns) = line.split_once(", lsn ").expect(line);
            let (from, rest) = lsns.split_once(" to ").expect(line);
            let (to, _) = rest.split_once(':').expect(line);
            (from.parse().unwrap(), to.parse().unwrap())
        })
        .collect()
}

/// Twelve groups of two records, spread over several segments.
fn big_log() -> TestLog {
    let mut log = TestLog::new(0);
    let value = vec![b'v'; 10_000];
    for number in 0..12u8 {
        let (first, second) = ([b'a' + number], [b'A' + number]);
        log.group(&[
            (u64::from(number), 0, string(&first, &value)),
            (u64::from(number), 0, string(&second, &value)),
        ]);
    }
    assert!(log.segments().len() > 3);
    log
}

fn keys(output: &Output) -> String {
    let lines = objects(output);
    lines.iter().filter_map(|line| line["key"].as_str()).collect()
}

const ALL: &str = "aAbBcCdDeEfFgGhHiIjJkKlL";

/// Offsets of `needle` in a file.
fn find(path: &Path, needle: &[u8]) -> Vec<u64> {
    let bytes = fs::read(path).unwrap();
    let places = bytes.windows(needle.len()).enumerate();
    places
        .filter(|(_, window)| *window == needle)
        .map(|(at, _)| at as u64)
        .collect()
}

fn write_at(path: &Path, at: u64, bytes: &[u8]) {
    let file = OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(bytes, at).unwrap();
}

#[test]
fn an_undamaged_log_prints_normally() {
    let log = sample();
    let plain = walctl(&["dump", log.path().to_str().unwrap(), "--json"]);
    let output = dump(log.path(), &[]);
    assert_eq!((code(&output), stderr(&output)), (0, String::new()));
    assert_eq!(stdout(&output), stdout(&plain));
    let empty = tempfile::tempdir().unwrap();
    assert_eq!(code(&dump(empty.path(), &[])), 1);
}

#[test]
fn a_corrupt_record_loses_only_itself() {
    let log = big_log();
    let before = image(log.path());
    let segment = log.segments()[1].clone();
    let frame = find(&segment, b"IFRM")[1];
    let whole = objects(&dump(log.path(), &["--frames"]));
    let name = format!("wal/{}", segment.file_name().unwrap().to_str().unwrap());
    let at_frame =
        |line: &serde_json::Value| line["file"] == *name && line["offset"].as_u64() == Some(frame + 32);
    let hit = whole.iter().find(|line| at_frame(line)).unwrap();
    let lsn = hit["lsn"].as_u64().unwrap();
    let key = hit["key"].as_str().unwrap();
    write_at(&segment, frame + 32 + 500, b"?");

    let output = dump(log.path(), &[]);
    let message = stderr(&output);
    assert_eq!(code(&output), 4, "{message}");
    assert_eq!(keys(&output), ALL.replace(key, ""));
    let next = lsn + 24 + 4 + 1 + 8 + 4 + 10_000;
    assert_eq!(skipped(&message), [(lsn, next)]);
    for part in [
        format!("walctl: skipped: {name} offset {}, ", frame + 32),
        "expected CRC ".to_owned(),
        ", found ".to_owned(),
        format!("walctl verify {}", log.path().display()),
    ] {
        assert!(message.contains(&part), "{part:?} in {message}");
    }
    // Damage outside the requested range is ignored.
    for limits in [["--to-lsn", &lsn.to_string()], ["--from-lsn", &next.to_string()]] {
        let output = dump(log.path(), &limits);
        assert_eq!(
            (code(&output), skipped(&stderr(&output)).len()),
            (0, 0),
            "{limits:?}"
        );
    }
    let output = dump(log.path(), &["--key", "l"]);
    assert_eq!((code(&output), keys(&output).as_str()), (4, "l"));
    write_at(&segment, frame + 32 + 500, b"v");
    let bytes = |image: &std::collections::BTreeMap<_, (_, Option<Vec<u8>>)>| {
        image.values().map(|(_, bytes)| bytes.clone()).collect::<Vec<_>>()
    };
    assert!(bytes(&before) == bytes(&image(log.path())), "a file was changed");
}

#[test]
fn a_corrupt_header_loses_its_frame_or_segment() {
    let log = big_log();
    let segments = log.segments();
    let frames = find(&segments[1], b"IFRM");
    write_at(&segments[1], frames[0] + 8, &[0xff; 8]);
    let output = dump(log.path(), &[]);
    assert_eq!(code(&output), 4);
    assert_eq!(keys(&output).len(), ALL.len() - 2);
    assert_eq!(skipped(&stderr(&output)).len(), 1);

    let lost = frames.len() * 2;
    write_at(&segments[1], 0, &[0; 4096]);
    let output = dump(log.path(), &[]);
    assert_eq!(code(&output), 4);
    assert_eq!(keys(&output).len(), ALL.len() - lost);
    let message = stderr(&output);
    assert!(
        message.contains("both copies of the segment header are corrupt"),
        "{message}"
    );
    let range = skipped(&message)[0];

    fs::remove_file(&segments[1]).unwrap();
    let output = dump(log.path(), &[]);
    assert_eq!((code(&output), keys(&output).len()), (5, ALL.len() - lost));
    assert_eq!(skipped(&stderr(&output)), [range]);
}

#[test]
fn a_truncated_segment_keeps_its_complete_records() {
    let log = big_log();
    let segment = &log.segments()[2];
    let frames = find(segment, b"IFRM");
    // In the second record of the second group.
    let file = OpenOptions::new().write(true).open(segment).unwrap();
    file.set_len(frames[1] + 32 + 15_000).unwrap();
    let lost = (frames.len() - 2) * 2 + 1;
    let output = dump(log.path(), &[]);
    let message = stderr(&output);
    assert_eq!(
        (code(&output), keys(&output).len()),
        (5, ALL.len() - lost),
        "{message}"
    );
    let ranges = skipped(&message);
    // One range for the rest of the group, and one for the rest of the segment.
    assert_eq!(ranges.len(), usize::from(frames.len() > 2) + 1, "{message}");
}

#[test]
fn an_incomplete_last_frame_is_damage_only_without_a_server() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, string(b"first", b"1"))]);
    log.group(&[(2, 0, string(b"second", b"2")), (2, 0, string(b"third", b"3"))]);
    let at = log.find(b"third");
    log.damage(|bytes| bytes[at] ^= 1);
    let output = dump(log.path(), &[]);
    assert_eq!((code(&output), keys(&output).as_str()), (2, "firstsecond"));

    let server = releasable_lock(log.path());
    let output = dump(log.path(), &[]);
    let message = stderr(&output);
    assert_eq!((code(&output), keys(&output).as_str()), (0, "first"), "{message}");
    // A later group proves that the damaged one is no longer being written.
    log.group(&[(3, 0, string(b"fourth", b"4"))]);
    let output = dump(log.path(), &[]);
    assert_eq!((code(&output), keys(&output).as_str()), (4, "firstsecondfourth"));
    server.unlock().unwrap();

    // Junk at the end, and nothing after it.
    let end = log.find(b"fourth") as u64 + 64;
    let path = log.segments().pop().unwrap();
    write_at(&path, end / 8 * 8 + 8, b"junk");
    let output = dump(log.path(), &[]);
    assert_eq!((code(&output), keys(&output).as_str()), (4, "firstsecondfourth"));
    assert!(stderr(&output).contains("onward"), "{}", stderr(&output));
}

#[test]
fn printed_records_and_skipped_ranges_cover_the_log() {
    let log = sample();
    let path = log.segments().pop().unwrap();
    let good = fs::read(&path).unwrap();
    let whole = objects(&walctl(&["dump", log.path().to_str().unwrap(), "--json"]));
    let begins: Vec<u64> = whole.iter().map(|line| line["lsn"].as_u64().unwrap()).collect();
    let last_frame = *find(&path, b"IFRM").last().unwrap();
    // A sample of offsets. The reader's tests cover every byte.
    for at in (4096..last_frame).step_by(97) {
        let index = usize::try_from(at).unwrap();
        write_at(&path, at, &[good[index] ^ 0x40]);
        let output = dump(log.path(), &[]);
        let message = stderr(&output);
        let ranges = skipped(&message);
        let printed: Vec<u64> = objects(&output)
            .iter()
            .map(|line| line["lsn"].as_u64().unwrap())
            .collect();
        let inside = |lsn: u64| ranges.iter().any(|(from, to)| (*from..*to).contains(&lsn));
        let expected: Vec<u64> = begins.iter().copied().filter(|lsn| !inside(*lsn)).collect();
        assert_eq!(printed, expected, "offset {at}: {message}");
        // A flipped bit in the padding is harmless.
        assert_eq!(
            code(&output),
            if ranges.is_empty() { 0 } else { 4 },
            "offset {at}: {message}"
        );
        write_at(&path, at, &good[index..=index]);
    }
}

#[test]
fn a_sparse_segment_takes_no_memory() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, string(b"first", b"1"))]);
    log.group(&[(2, 0, string(b"second", b"2"))]);
    let path = log.segments().pop().unwrap();
    let head = fs::read(&path).unwrap();
    let used = head.iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1;
    let file = OpenOptions::new().write(true).open(&path).unwrap();
    let dir = log.path().to_str().unwrap();
    let check = |arguments: &[&str], expected: i32| {
        let output = with_memory_limit(arguments);
        assert_eq!(code(&output), expected, "{arguments:?}: {}", stderr(&output));
        if arguments[0] == "dump" {
            assert_eq!(keys(&output), "firstsecond", "{arguments:?}");
        }
    };

    // The file is eight times the memory limit, and each command scans all of it.
    file.set_len(512 << 20).unwrap();
    check(&["dump", dir, "--json"], 0);
    write_at(&path, used.next_multiple_of(8) + 8, b"junk");
    check(&["dump", dir, "--json", "--past-damage"], 2);
    check(&["verify", dir, "--json"], 2);
}

/// A log that ends in a valid frame header which declares one record of `payload_bytes`. The file is sparse.
fn log_with_large_frame(body: impl FnOnce(Lsn) -> Vec<u8>, payload_bytes: u32) -> TestLog {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, string(b"first", b"1"))]);
    let path = log.segments().pop().unwrap();
    let head = fs::read(&path).unwrap();
    let used = head.iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1;
    let at = used.next_multiple_of(8);
    let file = OpenOptions::new().write(true).open(&path).unwrap();
    file.set_len(at + 32 + u64::from(payload_bytes) + 4096).unwrap();
    let frame = FrameHeader {
        payload_bytes,
        lsn: log.end(),
        synced: log.end(),
        count: 1,
        is_proof: false,
    };
    let header = SegmentHeader::decode(&head[..2048]).unwrap();
    write_at(&path, at, &frame.encode(header.salt));
    write_at(&path, at + 32, &body(log.end()));
    log
}

#[test]
fn a_declared_length_allocates_nothing_and_low_memory_never_truncates() {
    const RECORD_BYTES: u32 = 512 << 20;
    let junk = |_| [&(RECORD_BYTES - 24).to_le_bytes()[..], b"no such checksum"].concat();
    let log = log_with_large_frame(junk, RECORD_BYTES);
    let dir = log.path().to_str().unwrap();
    for (arguments, expected) in [
        (&["verify", dir][..], 2),
        (&["dump", dir], 2),
        (&["stat", dir], 2),
    ] {
        let output = with_memory_limit(arguments);
        assert_eq!(code(&output), expected, "{arguments:?}: {}", stderr(&output));
    }
    assert_eq!(code(&walctl(&["verify", dir])), 2);

    // A valid record that exceeds the memory limit. The sparse file supplies its zeros.
    const VALUE_BYTES: usize = 96 << 20;
    let value = vec![0; VALUE_BYTES];
    let record = |lsn| {
        let mut bytes = Vec::new();
        string(b"k", &value).encode(lsn, UnixMs::new(START_MS + 10), 0, &mut bytes);
        bytes
    };
    let bytes = u32::try_from(record(Lsn::ZERO).len()).unwrap();
    let begin = |lsn| record(lsn)[..64].to_vec();
    let log = log_with_large_frame(begin, bytes);
    let dir = log.path().to_str().unwrap();
    assert_eq!(code(&walctl(&["verify", dir])), 0);
    let output = with_memory_limit(&["verify", dir]);
    assert_eq!(code(&output), 9, "{}", stdout(&output));
    assert!(
        stdout(&output).contains("not enough memory"),
        "{}",
        stdout(&output)
    );
    let sandbox = Sandbox::new("new-empty");
    let output = with_memory_limit(&[
        "restore",
        dir,
        "--into",
        sandbox.path("new").to_str().unwrap(),
        "--yes",
    ]);
    assert_eq!((code(&output), sandbox.path("new").exists()), (1, false));
}

/// Replaces the segment with a directory, so that reading fails even for root.
fn make_unreadable(segment: &Path) {
    fs::remove_file(segment).unwrap();
    fs::create_dir(segment).unwrap();
}

#[test]
fn unreadable_segments_are_skipped_with_exit_code_9() {
    let whole = objects(&dump(big_log().path(), &["--frames"]));
    let count = big_log().segments().len();
    for bad in [&[0][..], &[1], &[1, 2], &[count - 1], &[0, count - 1]] {
        let log = big_log();
        let segments = log.segments();
        let name = |index: usize| {
            let name = segments[index].file_name().unwrap().to_str().unwrap();
            format!("wal/{name}")
        };
        let expected: String = whole
            .iter()
            .filter(|line| !bad.iter().any(|index| line["file"] == *name(*index)))
            .filter_map(|line| line["key"].as_str())
            .collect();
        for index in bad {
            make_unreadable(&segments[*index]);
        }
        let dir = log.path().to_str().unwrap();
        let output = dump(log.path(), &[]);
        let message = stderr(&output);
        assert_eq!(
            (code(&output), keys(&output)),
            (9, expected),
            "{bad:?}: {message}"
        );
        assert_eq!(message.matches(": read failed: ").count(), bad.len(), "{message}");
        for index in bad {
            assert_contains(&message, &format!("skipped: {} offset 0, ", name(*index)));
        }
        let output = walctl(&["history", dir, "lL", "--past-damage"]);
        assert_eq!(code(&output), 9, "{bad:?}: {}", stderr(&output));
        // Without --past-damage, the output stops at the first unreadable segment.
        let good: String = whole
            .iter()
            .take_while(|line| line["file"] != *name(bad[0]))
            .filter_map(|line| line["key"].as_str())
            .collect();
        let output = walctl(&["dump", dir, "--json"]);
        assert_eq!((code(&output), keys(&output)), (9, good), "{bad:?}");
        for command in [&["dump", dir][..], &["stat", dir], &["history", dir, "no"]] {
            let output = walctl(command);
            let message = stderr(&output);
            assert_eq!(code(&output), 9, "{command:?}: {message}");
            for part in [", lsn ", &name(bad[0]), "walctl verify "] {
                assert!(message.contains(part), "{part} in {message}");
            }
            if command[0] == "stat" {
                assert!(
                    !stdout(&output).is_empty(),
                    "stat prints partial counts: {message}"
                );
            }
        }
    }
}

#[test]
fn a_cut_file_reads_like_a_segment() {
    let mut log = TestLog::new(0);
    log.write(&[(1, 0, string(b"torn", b"1")), (1, 0, string(b"a", b"1"))]);
    log.write(&[(2, 0, string(b"b", b"2"))]);
    let at = log.find(b"torn");
    log.damage(|bytes| bytes[at] ^= 1);
    log.reopen();
    let (_, bytes) = fixtures::read(log.path())
        .into_iter()
        .find(|(name, _)| name.starts_with("wal/cut-"))
        .unwrap();
    let sandbox = Sandbox::new("new-empty");
    fs::write(sandbox.path("cut.bin"), bytes).unwrap();
    let output = sandbox.run("dump cut.bin --json", 0);
    assert_eq!(
        (keys(&output).as_str(), skipped(&stderr(&output)).len()),
        ("ab", 1)
    );
    assert_eq!(sandbox.json("history cut.bin b", 0)["event"], "set");
    assert_eq!(sandbox.json("stat cut.bin", 0)["records"], 2);
    assert!(stderr(&sandbox.run("verify cut.bin", 1)).contains("use walctl dump"));
}
