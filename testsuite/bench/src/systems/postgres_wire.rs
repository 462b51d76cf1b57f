//! The messages of PostgreSQL's protocol that prepared statements need.
//!
//! pgbench can neither send random bytes nor compare a result, and a second generator would have another cost.
//! The formats are in the chapter "Frontend/Backend Protocol" of PostgreSQL's manual.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use idem_harness::wait::TIMEOUT;

const VERSION: [u8; 4] = [0, 3, 0, 0];
/// A list with one format code, which then applies to all values.
const ALL_BINARY: [u8; 4] = [0, 1, 0, 1];

/// Logs in without a password, and prepares each pair of a name and a statement.
pub(super) fn connect(address: SocketAddr, user: &str, statements: &[(&str, &str)]) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("PostgreSQL listens");
    stream
        .set_read_timeout(Some(TIMEOUT))
        .expect("TCP has this option");
    let parameters = format!("user\0{user}\0database\0postgres\0\0");
    // Only the first message has no type.
    call(&mut stream, &message(b"", &[&VERSION, parameters.as_bytes()]));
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

/// Sends a request, and reads messages until the server is ready again. Panics at an error.
fn call(stream: &mut TcpStream, request: &[u8]) {
    stream.write_all(request).expect("PostgreSQL reads");
    loop {
        let mut header = [0; 5];
        stream.read_exact(&mut header).expect("PostgreSQL replies");
        let [kind, length @ ..] = header;
        let mut body = Vec::new();
        let mut rest = Read::take(&*stream, u64::from(u32::from_be_bytes(length)) - 4);
        rest.read_to_end(&mut body).expect("PostgreSQL replies");
        match kind {
            b'Z' => return,
            b'E' => panic!("PostgreSQL replied with an error: {}", body.escape_ascii()),
            _ => {}
        }
    }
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
