//! Parsers for command-line values.

pub(crate) use idem_cli::parse::{Bytes, bytes, duration_ms, time};
use idem_protocol::Lsn;
use idem_protocol::wal::Opcode;

/// Parses an lsn.
pub(crate) fn lsn(text: &str) -> Result<Lsn, String> {
    text.parse()
        .map(Lsn::new)
        .map_err(|_| "expected a position in the log, from 0 to 2^64 - 1".to_owned())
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
