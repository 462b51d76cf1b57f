//! The replies of idemd, which Redis's scripts give too.

use idem_harness::process::client::encode_command;

use crate::operation::{Operation, Step};

pub(super) fn expected_reply(step: Step, operation: &Operation) -> Vec<u8> {
    // BEGIN replies with an array of bulk strings, which is also the form of a command.
    match step {
        Step::Begin => encode_command(&[b"acquired"]),
        Step::Complete => b":1\r\n".to_vec(),
        Step::Replay => encode_command(&[b"completed", &operation.result]),
    }
}
