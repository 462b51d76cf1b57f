//! `CLIENT`: pauses, listing and killing.

use idem_server::core::ServerAction;

use crate::commands::support::{World, check_lines};

#[test]
fn write_pause_blocks_only_writes() {
    let mut world = World::new();
    world.now = 1000;
    check_lines(
        &mut world,
        &[
            ("SET k v", "OK"),
            ("CLIENT PAUSE 100 WRITE", "OK"),
            ("SET k w", "(paused)"),
            ("IDEM i BEGIN f o 1000", "(paused)"),
            // Arity errors are reported immediately.
            ("SET k", "-ERR wrong number of arguments"),
            ("GET k", "\"v\""),
            ("IDEM i INSPECT", "nil"),
        ],
    );
    let before = world.log.records;
    // The millisecond in which the pause began does not count.
    world.now = 1100;
    check_lines(&mut world, &[("DEL k", "(paused)")]);
    assert_eq!(world.log.records, before, "a paused command writes nothing");
    world.now = 1101;
    check_lines(&mut world, &[("SET k w", "OK"), ("GET k", "\"w\"")]);
}

#[test]
fn write_pause_blocks_only_transactions_that_write() {
    let mut world = World::new();
    let pause = "CLIENT PAUSE 100 WRITE";
    check_lines(
        &mut world,
        &[("MULTI", "OK"), ("GET k", "QUEUED"), ("SET k v", "QUEUED")],
    );
    let first = world.switch_client();
    world.line(pause);
    world.client = first;
    check_lines(
        &mut world,
        &[
            ("EXEC", "(paused)"),
            ("EXEC", "(paused)"),
            ("SET k w", "(paused)"),
            ("DISCARD", "OK"),
            ("MULTI", "OK"),
            ("GET k", "QUEUED"),
            ("EXEC", "[nil]"),
            ("CLIENT UNPAUSE", "OK"),
            ("SET k w", "OK"),
        ],
    );
}

#[test]
fn client_list_has_the_fields_of_redis() {
    let mut world = World::new();
    let first = world.switch_client();
    for line in [
        "CLIENT SETNAME worker",
        "SELECT 2",
        "CLIENT SETINFO LIB-VER 1.0",
        "CONFIG GET save",
    ] {
        world.line(line);
    }
    for client in [&first, &world.client] {
        client.note_sizes(10, 5);
        client.note_input();
        world.state.clients.set_buffers(client, 100, 50);
    }
    world.client = first;
    let fixed = "addr=10.0.0.1:7 laddr=10.0.0.2:6379 fd=9";
    let memory =
        "qbuf=10 qbuf-free=90 argv-mem=0 multi-mem=0 rbs=50 rbp=50 obl=5 oll=0 omem=50 tot-mem=150 events=r";
    let text = |world: &mut World, line: &str| {
        let reply = world.line(line).reply.unwrap();
        let text = String::from_utf8(reply.as_bytes().unwrap().to_vec()).unwrap();
        // The age follows the real clock, which may advance during the test.
        (61..120).fold(text, |text, age| text.replace(&format!("age={age} "), "age=60 "))
    };
    assert_eq!(
        text(&mut world, "CLIENT LIST ID 2 7 2"),
        format!(
            "id=2 {fixed} name=worker age=60 idle=0 flags=N db=2 sub=0 psub=0 ssub=0 multi=-1 {memory} cmd=config|get \
             user=default redir=-1 resp=2 lib-name= lib-ver=1.0\n"
        )
        .repeat(2)
    );
    let own = format!(
        "id=1 {fixed} name= age=60 idle=0 flags=N db=0 sub=0 psub=0 ssub=0 multi=-1 {memory} cmd=client|info \
         user=default redir=-1 resp=2 lib-name= lib-ver=\n"
    );
    assert_eq!(text(&mut world, "CLIENT INFO"), own);
    let all = text(&mut world, "CLIENT LIST");
    assert!(
        all.starts_with("id=1 ") && all.contains("\nid=2 ") && all.contains("cmd=client|list"),
        "{all}"
    );
    assert_eq!(text(&mut world, "CLIENT LIST TYPE pubsub"), "");
    // An unknown command clears the last command, and an arity error does not.
    let last = world.client.state.borrow().last_command;
    assert_eq!(last, Some("client|list"));
    world.line("NOSUCH");
    assert_eq!(world.client.state.borrow().last_command, None);
    world.line("GET");
    assert_eq!(world.client.state.borrow().last_command, Some("get"));
}

/// Runs `lines` as client 1 of 3. Checks the last reply, the other clients killed and whether the caller closes.
fn check(lines: &str, reply: &str, killed: &[u64], closes: bool) {
    let mut world = World::new();
    let others = [world.connect(), world.connect()];
    let mut results: Vec<_> = lines.lines().map(|line| world.line(line)).collect();
    let result = results.pop().unwrap();
    assert_eq!(result.text(), reply, "{lines}");
    assert_eq!(result.actions == [ServerAction::Close], closes, "{lines}");
    let dropped = others.iter().filter(|client| client.dropped().is_some());
    assert_eq!(
        dropped.map(|client| client.id).collect::<Vec<_>>(),
        killed,
        "{lines}"
    );
}

#[test]
fn client_kill_matches_all_filters_and_skips_the_caller_by_default() {
    check("CLIENT KILL ID 2", "1", &[2], false);
    check("CLIENT KILL ID 1", "0", &[], false);
    check("CLIENT KILL ID 1 SKIPME no", "1", &[], true);
    check("CLIENT KILL TYPE normal", "2", &[2, 3], false);
    check("CLIENT KILL SKIPME no TYPE normal", "3", &[2, 3], true);
    check("CLIENT KILL TYPE normal ID 3", "1", &[3], false);
    check("CLIENT KILL TYPE pubsub ID 3", "0", &[], false);
    check("CLIENT KILL TYPE master", "0", &[], false);
    check("CLIENT KILL USER default MAXAGE 60", "2", &[2, 3], false);
    check("CLIENT KILL USER default MAXAGE 120", "0", &[], false);
    // All test clients have the same addresses.
    check("CLIENT KILL ADDR 10.0.0.1:7", "2", &[2, 3], false);
    check("CLIENT KILL LADDR 10.0.0.1:7", "0", &[], false);
    check("CLIENT KILL LADDR 10.0.0.2:6379 ID 2", "1", &[2], false);
    check("CLIENT KILL 10.0.0.1:7", "OK", &[2, 3], true);
    check("CLIENT KILL 10.0.0.1:8", "-ERR No such client", &[], false);
}
