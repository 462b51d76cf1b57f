//! Parsers for command-line values.

use std::net::{Ipv4Addr, SocketAddr};

pub(crate) use idem_cli::parse::{Bytes, bytes, duration_ms, time};
use idem_protocol::Lsn;
use idem_protocol::wal::Opcode;

/// Parses an lsn.
pub(crate) fn lsn(text: &str) -> Result<Lsn, String> {
    text.parse()
        .map(Lsn::new)
        .map_err(|_| "expected a position in the log, from 0 to 2^64 - 1".to_owned())
}

/// Parses `IP:PORT`, or a port of the loopback address.
pub(crate) fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let on_loopback = text.parse().map(|port: u16| (Ipv4Addr::LOCALHOST, port).into());
    on_loopback.or_else(|_| text.parse()).map_err(|_| {
        "expected a port, or an IP address and a port, such as 9380, 10.0.0.4:9380 or [::]:9380".to_owned()
    })
}

/// Parses an opcode number or a case-insensitive opcode name.
pub(crate) fn opcode(text: &str) -> Result<Opcode, String> {
    let by_name = Opcode::ALL
        .into_iter()
        .find(|opcode| opcode.name().eq_ignore_ascii_case(text));
    let by_number = || text.parse().ok().and_then(Opcode::from_byte);
    by_name.or_else(by_number).ok_or_else(|| {
        let known = Opcode::ALL.map(|opcode| format!("{} {}", opcode.to_byte(), opcode.name()));
        format!("unknown opcode; expected one of {}", known.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_without_an_address_is_on_loopback() {
        for (text, expected) in [
            ("9380", Some("127.0.0.1:9380")),
            ("10.0.0.4:9380", Some("10.0.0.4:9380")),
            ("[::]:0", Some("[::]:0")),
            (":9380", None),
            ("10.0.0.4", None),
            ("65536", None),
        ] {
            let address = listen_address(text).ok().map(|address| address.to_string());
            assert_eq!(address.as_deref(), expected, "{text:?}");
        }
    }

    #[test]
    fn opcodes_parse_by_number_and_name() {
        for (text, expected) in [
            ("53", Some(Opcode::IdempotencyPut)),
            ("IdempotencyPut", Some(Opcode::IdempotencyPut)),
            ("idempotencyput", Some(Opcode::IdempotencyPut)),
            ("1", Some(Opcode::StringPut)),
            ("0", None),
            ("55", None),
            ("256", None),
            ("", None),
        ] {
            assert_eq!(opcode(text).ok(), expected, "{text:?}");
        }
    }
}
