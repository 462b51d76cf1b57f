//! An error about an argument names the argument and its range.

use crate::commands::support::World;

const INTEGER: &str = "-ERR value is not an integer or out of range: ";

/// The command with `$` for the argument, the values just outside the range, and the start and end of the error.
#[rustfmt::skip]
const RANGES: &[(&str, &str, &str, &str)] = &[
    ("IDEM k BEGIN f o $", "0 604800001", INTEGER, "ttl_ms is 1 to 604800000; the option idem-max-ttl-ms sets the maximum"),
    ("IDEM k BEGIN f o 500 HOLD $", "0 501", INTEGER, "hold_ms is 1 to 500"),
    ("IDEM k BEGIN $ o 500", "", "-ERR ", "fingerprint must have 1 to 128 bytes"),
    ("IDEM k COMPLETE f $ r", "", "-ERR ", "owner must have 1 to 128 bytes"),
    ("IDEM k ABORT f $", "", "-ERR ", "owner must have 1 to 128 bytes"),
    ("IDEM k EXTEND f o HOLD $", "0 604800001", INTEGER, "hold_ms is 1 to 604800000; the option idem-max-ttl-ms sets the maximum"),
    ("IDEM k EXTEND f o TTL $", "0 604800001", INTEGER, "ttl_ms is 1 to 604800000; the option idem-max-ttl-ms sets the maximum"),
    ("IDEM k $", "HOLD", "-ERR syntax error", "action must be BEGIN, COMPLETE, ABORT, EXTEND or INSPECT"),
    ("ONCE k $", "0 604800001", INTEGER, "ttl_ms is 1 to 604800000"),
    ("LIMIT k $ 10", "0 2147483648", INTEGER, "max is 1 to 2147483647"),
    ("LIMIT k $ 10 TOKENS", "0 1000001", INTEGER, "max is 1 to 1000000"),
    ("LIMIT k 5 $", "0 4294967296", INTEGER, "window_ms is 1 to 4294967295"),
    ("LIMIT k 5 10 TOKENS COST $", "0 6", INTEGER, "COST is 1 to 5"),
    ("REPLICAOF host $", "0 65536", "-ERR ", "port must be an integer from 1 to 65535"),
    ("IDEMREPL $", "0 2", "-ERR unsupported link version", "supports version 1"),
];

#[test]
fn errors_name_the_argument_and_its_range() {
    let mut world = World::new();
    let huge = "9".repeat(129);
    for (command, outside, start, end) in RANGES {
        for value in outside.split_whitespace().chain(["\"\"", &huge]) {
            let line = command.replace('$', value);
            let error = world.line(&line).text();
            assert!(
                error.starts_with(start) && error.ends_with(end),
                "{line}: {error}"
            );
        }
    }
    assert_eq!(world.log.records, 0);
}
