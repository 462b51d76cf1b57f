//! `CONFIG`.

use idem_engine::Counters;
use idem_server::core::ServerAction;

use crate::commands::support::{World, check, check_in};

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
    let old = world.state.config.options().clone();
    let result = world.line("CONFIG SET timeout 60 maxclients 30");
    assert_eq!(result.actions, [ServerAction::Configure(old)]);
    check_in(
        &mut world,
        r#"CONFIG GET timeout maxclients => ["timeout" "60" "maxclients" "30"]"#,
    );
    assert_eq!(world.line("CONFIG RESETSTAT").actions, [ServerAction::ResetStats]);
    assert!(world.node.counters().commands > 0);
    world.node.reset_counters();
    assert_eq!(*world.node.counters(), Counters::default());
}
