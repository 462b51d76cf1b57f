//! The parts of RESP that idemd and Redis share.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;

use idem_harness::process::Client;
use idem_transport::{Stream, Tls};

use super::connection::{PASSWORD, USER, open_socket, start_stream};
use crate::operation::Operation;

/// Connects. With `tls`, it also checks that the server demands a login, and logs in.
pub(super) fn connect(address: SocketAddr, tls: Option<&Tls>) -> Stream {
    let mut stream = start_stream(open_socket(address), tls);
    if tls.is_some() {
        for (command, expected) in [
            (["EXISTS", "a", "b"], "-NOAUTH"),
            (["AUTH", USER, PASSWORD], "+OK"),
        ] {
            let (mut request, mut reply) = (Vec::new(), String::new());
            push_array(&mut request, &command.map(str::as_bytes));
            stream.write_all(&request).expect("the server reads");
            BufReader::new(&mut stream)
                .read_line(&mut reply)
                .expect("the server replies");
            assert!(
                reply.starts_with(expected),
                "the reply to {} is {reply}",
                command[0]
            );
        }
    }
    stream
}

/// The rule that lets [`USER`] run every command.
pub(super) fn user_rule() -> String {
    format!("{USER} on >{PASSWORD} ~* +@all")
}

pub(super) fn exists(client: &mut Client, operation: &Operation) -> bool {
    let reply = client
        .call(&[b"EXISTS", &operation.key])
        .expect("the server replies");
    reply.as_int().expect("EXISTS replies with a number") == 1
}

/// One reply to INFO. Its fields describe the same moment.
pub(super) struct Info(String);

impl Info {
    pub(super) fn of(client: &mut Client) -> Info {
        Info(String::from_utf8_lossy(client.ask("INFO").as_bytes().expect("INFO is text")).into_owned())
    }

    pub(super) fn number(&self, field: &str) -> u64 {
        let value = self
            .0
            .lines()
            .find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok());
        value.unwrap_or_else(|| panic!("INFO has no numeric field {field}"))
    }
}

/// Appends an array of bulk strings, which is the form of a command and of idemd's reply to BEGIN.
///
/// The harness's encoder allocates for each string, which would make the generator slower than the servers.
pub(super) fn push_array(out: &mut Vec<u8>, strings: &[&[u8]]) {
    push_header(out, b'*', strings.len());
    for string in strings {
        push_bulk(out, &[string]);
    }
}

/// Appends one bulk string that consists of `pieces`.
pub(super) fn push_bulk(out: &mut Vec<u8>, pieces: &[&[u8]]) {
    let length = pieces.iter().map(|piece| piece.len()).sum();
    out.reserve(length + 16);
    push_header(out, b'$', length);
    for piece in pieces {
        out.extend_from_slice(piece);
    }
    out.extend_from_slice(b"\r\n");
}

fn push_header(out: &mut Vec<u8>, kind: u8, number: usize) {
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    out.extend_from_slice(b"\r\n");
}
