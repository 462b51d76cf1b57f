//! The messages of PostgreSQL's protocol that prepared statements need.
//!
//! pgbench can neither send random bytes nor compare a result, and a second generator would have another cost.
//! The formats are in the chapter "Frontend/Backend Protocol" of PostgreSQL's manual.

use std::io::{Read, Write};
use std::net::SocketAddr;

use idem_harness::process::postgres::USER as SUPERUSER;
use idem_transport::{Stream, Tls};

use super::connection::{PASSWORD, USER, open_socket, start_stream};

const VERSION: [u8; 4] = [0, 3, 0, 0];
/// A request for TLS has this code instead of the version.
const TLS_REQUEST: [u8; 4] = [4, 210, 22, 47];
const PASSWORD_REQUEST: [u8; 4] = [0, 0, 0, 3];
/// A list with one format code, which then applies to all values.
const ALL_BINARY: [u8; 4] = [0, 1, 0, 1];

/// Connects, and prepares each pair of a name and a statement. With `tls`, the server must ask for a password.
pub(super) fn connect(address: SocketAddr, tls: Option<&Tls>, statements: &[(&str, &str)]) -> Stream {
    let mut socket = open_socket(address);
    if tls.is_some() {
        let mut answer = [0];
        socket
            .write_all(&message(b"", &[&TLS_REQUEST]))
            .and_then(|()| socket.read_exact(&mut answer))
            .expect("PostgreSQL replies");
        assert_eq!(&answer, b"S", "PostgreSQL refuses TLS");
    }
    let mut stream = start_stream(socket, tls);
    let user = if tls.is_some() { USER } else { SUPERUSER };
    let parameters = format!("user\0{user}\0database\0postgres\0\0");
    // Only the messages that open a connection have no type.
    let startup = message(b"", &[&VERSION, parameters.as_bytes()]);
    if tls.is_some() {
        stream.write_all(&startup).expect("PostgreSQL reads");
        let request = (b'R', PASSWORD_REQUEST.to_vec());
        assert_eq!(
            receive(&mut stream),
            request,
            "PostgreSQL does not ask for a password"
        );
        call(&mut stream, &message(b"p", &[&string(PASSWORD)]));
    } else {
        call(&mut stream, &startup);
    }
    for (name, sql) in statements {
        let no_parameter_types = [0, 0];
        let parse = message(b"P", &[&string(name), &string(sql), &no_parameter_types]);
        call(&mut stream, &[parse, sync()].concat());
    }
    stream
}

/// Runs a prepared statement in its own transaction, with one round trip.
pub(super) fn execute(name: &str, parameters: &[&[u8]]) -> Vec<u8> {
    let (portal, no_row_limit) = (string(""), [0; 4]);
    let bind = message(
        b"B",
        &[
            &portal,
            &string(name),
            &ALL_BINARY,
            &values(parameters),
            &ALL_BINARY,
        ],
    );
    [bind, message(b"E", &[&portal, &no_row_limit]), sync()].concat()
}

/// The reply to [`execute`] with at most one row. `tag` includes the number of affected rows, as in `UPDATE 1`.
pub(super) fn reply(row: Option<&[&[u8]]>, tag: &str) -> Vec<u8> {
    let bind_complete = message(b"2", &[]);
    let data_row = row.map_or_else(Vec::new, |row| message(b"D", &[&values(row)]));
    let command_complete = message(b"C", &[&string(tag)]);
    let ready_and_idle = message(b"Z", &[b"I"]);
    [bind_complete, data_row, command_complete, ready_and_idle].concat()
}

/// Sends a request, and reads messages until the server is ready again.
fn call(stream: &mut Stream, request: &[u8]) {
    stream.write_all(request).expect("PostgreSQL reads");
    while receive(stream).0 != b'Z' {}
}

/// The type and the body of the next message. Panics at an error.
fn receive(stream: &mut Stream) -> (u8, Vec<u8>) {
    let mut header = [0; 5];
    stream.read_exact(&mut header).expect("PostgreSQL replies");
    let [kind, length @ ..] = header;
    let mut body = Vec::new();
    let mut rest = stream.take(u64::from(u32::from_be_bytes(length)) - 4);
    rest.read_to_end(&mut body).expect("PostgreSQL replies");
    assert!(
        kind != b'E',
        "PostgreSQL replied with an error: {}",
        body.escape_ascii()
    );
    (kind, body)
}

fn sync() -> Vec<u8> {
    message(b"S", &[])
}

/// The length includes its own four bytes.
fn message(kind: &[u8], fields: &[&[u8]]) -> Vec<u8> {
    let body = fields.concat();
    [kind, &length(body.len() + 4), &body].concat()
}

fn values(values: &[&[u8]]) -> Vec<u8> {
    let count = u16::try_from(values.len()).expect("a statement has few values");
    let mut bytes = count.to_be_bytes().to_vec();
    for value in values {
        bytes.extend_from_slice(&length(value.len()));
        bytes.extend_from_slice(value);
    }
    bytes
}

fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("a message is short").to_be_bytes()
}

fn string(text: &str) -> Vec<u8> {
    [text.as_bytes(), b"\0"].concat()
}
