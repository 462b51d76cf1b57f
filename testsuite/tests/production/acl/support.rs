//! Servers with users, and exchanges as text.

use std::path::PathBuf;

use idem_testsuite::nodes::{Node, options, receive, send};
use idem_testsuite::process::{Client, ClientError};

pub(super) const USERS: &str = "user admin on >CHANGE-admin ~* &* +@all\n\
                                user app on >CHANGE-app +idem ~payments:*\n";

pub(super) fn users_file(node: &Node) -> PathBuf {
    node.dir.path().join("users.acl")
}

/// A node with this users file. It has not started yet.
pub(super) fn prepare(users: &str) -> Node {
    let mut node = Node::new("acl", options());
    std::fs::write(users_file(&node), users).unwrap();
    node.options = node.options.clone().option("users-file", users_file(&node));
    node
}

pub(super) fn start(users: &str) -> Node {
    let mut node = prepare(users);
    node.start();
    node
}

/// Connects as `user` with the password `CHANGE-user`.
#[track_caller]
pub(super) fn log_in(node: &Node, user: &str) -> Client {
    let mut client = node.client();
    check(&mut client, &format!("AUTH {user} CHANGE-{user}"), "OK");
    client
}

/// Sends a pipeline. Commands and replies are separated by `; `.
#[track_caller]
pub(super) fn ask(client: &mut Client, commands: &str) -> String {
    let count = send(client, commands);
    receive(client, count)
}

/// Sends a pipeline, and checks the beginning of each reply.
#[track_caller]
pub(super) fn check(client: &mut Client, commands: &str, expected: &str) {
    assert_eq!(send(client, commands), expected.split("; ").count());
    for (command, expected) in commands.split("; ").zip(expected.split("; ")) {
        let reply = receive(client, 1);
        assert!(reply.starts_with(expected), "{command}: {reply}");
    }
}

#[track_caller]
pub(super) fn assert_closed(client: &mut Client) {
    let reply = client.receive();
    assert!(matches!(reply, Err(ClientError::Closed)), "{reply:?}");
}

/// The name and a call of every command and subcommand. All other arguments are `argument`.
pub(super) fn every_call(argument: &str) -> Vec<(&'static str, String)> {
    let mut calls = Vec::new();
    for spec in idem_protocol::command::all() {
        let words = |arity: i16| {
            let mut words = vec![argument; usize::from(arity.unsigned_abs())];
            words[0] = spec.name;
            words
        };
        if !spec.is_container() || spec.arity == -1 {
            calls.push((spec.name, words(spec.arity).join(" ")));
        }
        for sub in spec.subcommands {
            let mut words = words(sub.arity);
            // `IDEM HELP` has no key before its action.
            let at = usize::from(spec.subcommand_at).min(words.len() - 1);
            words[at] = sub.name();
            calls.push((sub.full_name, words.join(" ")));
        }
    }
    // These four need no login and no permission.
    calls.retain(|(name, _)| !["auth", "hello", "quit", "reset"].contains(name));
    calls
}
