//! One user misbehaves at scaled-down limits, beside an honest one and an operator.

use std::io::{Read, Write};
use std::net::TcpStream;

use idem_protocol::cursor::TEXT_BYTES_MAX;
use idem_protocol::repl::HISTORY_MAX;
use idem_testsuite::nodes::{Node, text};
use idem_testsuite::process::Client;
use idem_testsuite::wait::wait_until;

use super::support::{USERS, ask, assert_closed, check, log_in, prepare};

fn start(options: &[(&str, &str)]) -> Node {
    let mut node = prepare(&format!(
        "{USERS}user mail on >CHANGE-mail +idem +idemscan +@connection ~mail:*\n"
    ));
    node.options = node.options.clone().login("admin", "CHANGE-admin");
    for (name, value) in options {
        node.options = node.options.clone().option(name, value);
    }
    node.start();
    node
}

#[track_caller]
fn pay(app: &mut Client, order: usize) {
    let commands = format!("IDEM payments:{order} BEGIN f o 600000; IDEM payments:{order} COMPLETE f o paid");
    check(app, &commands, "[acquired]; :1");
}

#[test]
fn long_keys_cannot_fill_the_memory_below_the_limit_of_their_prefix() {
    let node = start(&[("key-prefixes", "mail:=100"), ("maxmemory", "4mb")]);
    let [mut mail, mut app] = ["mail", "app"].map(|user| log_in(&node, user));
    let mut begin = |number: usize, bytes: usize| {
        let key = format!("mail:{number:03}{}", "a".repeat(bytes - 8));
        text(&mail.ask(&format!("IDEM {key} BEGIN f o 600000")))
    };
    for bytes in [4097, 1 << 20] {
        assert!(begin(0, bytes).starts_with("-ERR a new key must have at most 4096 bytes"));
    }
    assert_eq!(node.ask("DBSIZE"), ":0");
    for number in 0..100 {
        assert_eq!(begin(number, 4096), "[acquired]");
        pay(&mut app, number);
    }
}

#[test]
fn the_figures_and_the_error_name_a_team_whose_released_records_fill_the_memory() {
    let node = start(&[("key-prefixes", "mail:=100,payments:"), ("maxmemory", "256kb")]);
    let [mut mail, mut app] = ["mail", "app"].map(|user| log_in(&node, user));
    pay(&mut app, 0);
    let padding = "a".repeat(2000);
    let mut count = 0;
    loop {
        let key = format!("mail:{count}{padding}");
        let begin = format!("IDEM {key} BEGIN f o 600000 HOLD 1 KEEP");
        if ask(&mut mail, &begin) != "[acquired]" {
            break;
        }
        // Only an ABORT after the hold leaves a released record.
        wait_until("the hold ends", || ask(&mut mail, &begin).contains("abandoned"));
        check(&mut mail, &format!("IDEM {key} ABORT f o"), ":1");
        count += 1;
    }
    // The aborted record is smaller than the pending one, so a few payments may still fit.
    let mut replies = (1..100).map(|order| ask(&mut app, &format!("IDEM payments:{order} BEGIN f o 600000")));
    let refusal = replies.find(|reply| reply.starts_with("-OOM")).unwrap();
    assert!(
        refusal.contains("maxmemory. The key prefix mail: uses the most"),
        "{refusal}"
    );
    let figures = node.info("idem_prefix1");
    assert!(
        figures.contains(&format!("released_records={count},memory_records={count},")),
        "{figures}"
    );
}

#[test]
fn an_operator_connects_while_one_user_holds_all_connections() {
    const MAXCLIENTS: usize = 6;
    let refusal = "-ERR max number of clients reached";
    let node = start(&[]);
    let mut app = log_in(&node, "app");
    let mut leaked = Vec::from_iter((1..MAXCLIENTS).map(|_| log_in(&node, "mail")));
    node.ask(&format!(
        "CONFIG SET maxclients {MAXCLIENTS}; ACL SETUSER default on nopass +@all"
    ));
    wait_until("only the applications are connected", || {
        node.number("connected_clients") == MAXCLIENTS as u64 + 1
    });
    let connect = || Client::connect(node.address).unwrap();
    // Sockets that never log in must not take the reserve either.
    let _silent = Vec::from_iter((0..40).map(|_| connect()));
    for first in [
        "AUTH mail CHANGE-mail",
        "HELLO 2 AUTH mail CHANGE-mail",
        "HELLO 3",
        "RESET",
        "PING",
    ] {
        let mut client = connect();
        check(&mut client, first, refusal);
        assert_closed(&mut client);
    }
    let mut operators = Vec::from_iter((0..16).map(|_| connect()));
    for operator in &mut operators {
        check(operator, "AUTH admin CHANGE-admin; PING", "OK; PONG");
    }
    // Further operators, and the user that applications share, can only repair the cause.
    for login in ["AUTH admin CHANGE-admin", "AUTH default x"] {
        let mut guest = connect();
        check(
            &mut guest,
            &format!("{login}; CLIENT KILL ID 9999; PING"),
            &format!("OK; :0; {refusal}"),
        );
        assert_closed(&mut guest);
    }
    pay(&mut app, 1);

    check(&mut operators[0], "ACL SETUSER mail off", "OK");
    leaked.iter_mut().for_each(assert_closed);
    check(&mut connect(), "AUTH app CHANGE-app", "OK");
}

#[test]
fn a_storm_of_new_connections_does_not_displace_an_operator_in_its_login() {
    let node = start(&[]);
    let mut only = log_in(&node, "admin");
    check(&mut only, "CONFIG SET maxclients 1", "OK");
    let connect = || Client::connect(node.address).unwrap();
    // A stall of the machine can use up the operator's second of grace, so it may try again.
    wait_until("the operator has logged in", || {
        let mut operator = connect();
        let _storm = Vec::from_iter((0..64).map(|_| connect()));
        wait_until("the reserve is full", || only.info("connected_clients") > 32);
        operator
            .call(&[b"AUTH", b"admin", b"CHANGE-admin"])
            .is_ok_and(|reply| text(&reply) == "OK")
    });
}

/// The hello of an observer with an address of `address_bytes`, and a history of `epochs`.
fn hello(address_bytes: usize, epochs: usize) -> Vec<u8> {
    let length = |count: usize| u32::try_from(count).unwrap().to_le_bytes().to_vec();
    let format = u32::MAX.to_le_bytes().to_vec();
    let message = [
        vec![1; 33],
        length(address_bytes),
        vec![b'a'; address_bytes],
        vec![1],
        format,
        length(epochs),
        vec![0; 25 * epochs + 16],
    ]
    .concat();
    [length(message.len()), message].concat()
}

#[test]
fn a_link_with_an_oversized_field_ends_at_its_hello() {
    let node = start(&[]);
    node.ask("ACL SETUSER backup on >b +idemrepl");
    let mut app = log_in(&node, "app");
    for (order, (address_bytes, epochs)) in [(1_000_000, 0), (TEXT_BYTES_MAX + 1, 0), (9, HISTORY_MAX + 1)]
        .into_iter()
        .enumerate()
    {
        let mut link = TcpStream::connect(node.address).unwrap();
        link.write_all(b"AUTH backup b\r\nIDEMREPL 1\r\n").unwrap();
        // The server may close before it has read everything.
        let _ = link.write_all(&hello(address_bytes, epochs));
        let _ = link.read_to_end(&mut Vec::new());
        wait_until("the server has rejected the message", || {
            let log = node.server().stderr();
            log.matches("invalid message length").count() + log.matches("malformed message").count()
                == order + 1
        });
        pay(&mut app, order);
    }
    assert_eq!(text(&app.ask("IDEM payments:0 BEGIN f o 1")), "[completed paid]");
}
