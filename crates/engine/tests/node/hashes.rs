//! The limit of a hash. `commands.rs` has the replies and the records of its commands.

use idem_protocol::wal::HASH_BYTES_MAX;

use crate::support::World;

const TOO_LARGE: &str = "-ERR a hash has at most 4096 bytes";

/// The count, the two lengths and the field take 13 bytes.
fn largest_value() -> String {
    "v".repeat(HASH_BYTES_MAX - 13)
}

#[test]
fn a_write_beyond_the_limit_fails_and_changes_nothing() {
    let (mut world, largest) = (World::new(), largest_value());
    assert_eq!(world.line(&format!("HSET h f {largest}")).text(), "1");
    for command in [
        format!("HSET h f {largest}v"),
        format!("HSET other f {largest}v"),
        "HSET h g v".to_owned(),
        format!("HSET h{}", " f v".repeat(10_000)),
    ] {
        let result = world.line(&command);
        assert!(result.text().starts_with(TOO_LARGE), "{}", result.text());
        assert!(result.written.is_empty());
    }
    assert_eq!(world.line("HGET h f").text(), format!("\"{largest}\""));
    // A shorter value makes room in the same command.
    assert_eq!(world.line("HSET h g v f v").text(), "1");
}

/// Each HSET logs the whole hash, so EXEC must reserve more than the size of its arguments.
#[test]
fn a_transaction_reserves_room_for_each_copy_of_a_hash() {
    let mut world = World::new();
    world.line(&format!("HSET h f {}", &largest_value()[100..]));
    for command in ["MULTI", "HSET h a 1", "HSET h b 2", "HSET h a 3"] {
        world.line(command);
    }
    assert_eq!(world.line("EXEC").text(), "[1 1 0]");
}
