//! `CONFIG`, alone and inside transactions.

use idem_engine::Counters;
use idem_server::config::Changes;
use idem_server::core::ServerAction;

use crate::commands::support::{World, check, check_in};

fn configure(pairs: &[(&'static str, &str)]) -> ServerAction {
    let pairs = pairs.iter().map(|(name, value)| (*name, value.to_string()));
    ServerAction::Configure(Changes::new(pairs.collect()))
}

#[test]
fn get_lists_each_matching_option_once() {
    check(
        r#"
        CONFIG GET save => ["save" ""]
        CONFIG GET SAVE => ["SAVE" ""]
        CONFIG GET APPEND* => ["appendfsync" "always" "appendonly" "yes"]
        CONFIG GET appendonly append* save => ["appendonly" "yes" "appendfsync" "always" "save" ""]
        CONFIG GET save save s?ve => ["save" ""]
        CONFIG GET none "" => []
        "#,
    );
}

#[test]
fn only_a_valid_command_creates_an_action() {
    let mut world = World::new();
    for (line, error) in [
        ("CONFIG SET timeout", "-ERR wrong number of arguments"),
        ("CONFIG SET timeout 1 save", "-ERR syntax error"),
        ("CONFIG SET nosuch 1", "-ERR Unknown option"),
        ("CONFIG SET timeout 1 maxmemory x", "-ERR CONFIG SET failed"),
    ] {
        let result = world.line(line);
        assert!(
            result.text().starts_with(error) && result.actions.is_empty(),
            "{result:?}"
        );
    }
    check_in(&mut world, r#"CONFIG GET timeout => ["timeout" "0"]"#);
    let result = world.line("CONFIG SET timeout 60 maxclients 30");
    assert_eq!(
        result.actions,
        [configure(&[("timeout", "60"), ("maxclients", "30")])]
    );
    assert_eq!(world.line("CONFIG RESETSTAT").actions, [ServerAction::ResetStats]);
    assert!(world.node.counters().commands > 0);
    world.node.reset_counters();
    assert_eq!(*world.node.counters(), Counters::default());
}

/// The second SET is invalid only in combination with the first.
#[test]
fn a_transaction_sees_its_own_changes() {
    let mut world = World::new();
    world.line("MULTI");
    world.line("CONFIG SET proto-max-bulk-len 30mb");
    world.line("CONFIG SET client-query-buffer-limit 20mb");
    world.line("CONFIG GET proto-max-bulk-len");
    let result = world.line("EXEC");
    let text = result.text();
    assert!(text.starts_with("[OK -ERR CONFIG SET failed"), "{text}");
    assert!(text.ends_with(r#"["proto-max-bulk-len" "31457280"]]"#), "{text}");
    assert_eq!(result.actions, [configure(&[("proto-max-bulk-len", "31457280")])]);
}

#[test]
fn an_aborted_transaction_changes_no_option() {
    let mut world = World::new();
    check_in(
        &mut world,
        "MULTI => OK\nCONFIG SET timeout 5 => QUEUED\nSET k v => QUEUED",
    );
    world.log.is_full = true;
    let result = world.line("EXEC");
    assert!(
        result.text().starts_with("-EXECABORT") && result.actions.is_empty(),
        "{result:?}"
    );
    check_in(&mut world, r#"CONFIG GET timeout => ["timeout" "0"]"#);
}
