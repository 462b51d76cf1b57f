//! `walctl stat`.

use serde_json::Value;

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
        let (all, stats) = (records(log.path()), Sandbox::copy_of(&log).json("stat data", 0));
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
