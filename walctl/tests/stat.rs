//! `walctl stat`.

use serde_json::Value;

use crate::support::memory::with_memory_limit;
use crate::support::model::{random_log, records};
use crate::support::*;

#[test]
fn output_matches_the_golden_files() {
    let sandbox = Sandbox::new("every-record");
    check_golden("stat.txt", &stdout(&sandbox.run("stat data --top 3", 0)));
    check_golden("stat.jsonl", &stdout(&sandbox.run("stat data --json", 0)));
}

#[test]
fn the_counts_match_the_records_of_random_logs() {
    for seed in 0..4 {
        let mut log = random_log(seed, 40);
        let hourly: Vec<_> = (1..100)
            .map(|hour| (hour * 3_600_000, 0, string(b"key", b"")))
            .collect();
        log.group(&hourly);
        let all = records(log.path());
        let stats = Sandbox::copy_of(&log).json("stat data", 0);
        assert_eq!(stats["records"], all.len());
        assert_eq!(stats["bytes"], log.end().get());
        for (opcode, count) in stats["by_opcode"].as_object().unwrap() {
            let matching = all
                .iter()
                .filter(|record| record.raw().opcode.to_string() == *opcode);
            assert_eq!(count["records"], matching.clone().count());
            assert_eq!(
                count["bytes"],
                matching.map(|record| record.bytes.len()).sum::<usize>()
            );
        }
        for table in ["by_opcode", "by_time"] {
            let rows = stats[table].as_object().unwrap();
            assert!(rows.len() <= 24);
            assert_eq!(
                stats["bytes"],
                rows.values()
                    .map(|row| &row["bytes"])
                    .filter_map(Value::as_u64)
                    .sum::<u64>()
            );
        }
    }
}

#[test]
fn a_damaged_log_is_counted_up_to_the_damage() {
    assert_eq!(
        Sandbox::new("rot-in-the-middle").json("stat data", 4)["bytes"],
        147
    );
}

#[test]
fn memory_does_not_grow_with_the_number_of_keys() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, string(b"largest", &[0; 9000]))]);
    // The keys alone exceed the memory limit.
    let padding = "k".repeat(4000);
    for group in 0..35 {
        let keys: Vec<_> = (0..500)
            .map(|number| format!("{group}:{number}{padding}"))
            .collect();
        let records: Vec<_> = keys
            .iter()
            .map(|key| (1, 0, string(key.as_bytes(), b"")))
            .collect();
        log.write(&records);
    }
    let dir = log.path().to_str().unwrap();
    let output = with_memory_limit(&["stat", dir, "--json"]);
    assert_contains(&stderr(&output), "lower bounds");
    assert_eq!(objects(&output)[0]["records"], 2 + 35 * 500);
    assert_eq!(objects(&output)[0]["largest_keys"][0]["key"], "largest");
    let output = with_memory_limit(&["history", dir, "largest", "--json"]);
    assert_eq!((code(&output), objects(&output).len()), (0, 1));
}
