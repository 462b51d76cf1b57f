//! The expected reply to a request, which is compared with the received bytes as they arrive.

pub(crate) struct Reply {
    bytes: Vec<u8>,
    /// Another correct reply of the same length.
    alternative: Option<Vec<u8>>,
    received_bytes: usize,
}

impl Reply {
    pub(crate) fn exactly(bytes: Vec<u8>) -> Reply {
        Reply {
            bytes,
            alternative: None,
            received_bytes: 0,
        }
    }

    pub(super) fn either(bytes: Vec<u8>, alternative: Vec<u8>) -> Reply {
        assert_eq!(bytes.len(), alternative.len());
        Reply {
            alternative: Some(alternative),
            ..Reply::exactly(bytes)
        }
    }

    /// Removes the bytes of this reply from the front of `input`, and returns whether the reply is complete.
    pub(crate) fn consume(&mut self, input: &mut &[u8]) -> Result<bool, String> {
        let (piece, rest) = input.split_at(input.len().min(self.bytes.len() - self.received_bytes));
        let range = self.received_bytes..self.received_bytes + piece.len();
        self.alternative
            .take_if(|alternative| alternative[range.clone()] != *piece);
        if self.bytes[range.clone()] != *piece {
            let wrong = || format!("wrong reply `{}`", input[..input.len().min(200)].escape_ascii());
            self.bytes = self.alternative.take().ok_or_else(wrong)?;
        }
        (self.received_bytes, *input) = (range.end, rest);
        Ok(self.received_bytes == self.bytes.len())
    }
}

#[cfg(test)]
mod tests {
    use super::Reply;

    #[test]
    fn only_the_expected_bytes_are_accepted() {
        // Returns whether the reply is complete after these reads, and the bytes that belong to the next reply.
        let check = |reads: &[&'static str]| {
            let mut reply = Reply::either(b":1a\n".to_vec(), b":2b\n".to_vec());
            let mut outcome = (false, "");
            for read in reads {
                let mut input = read.as_bytes();
                outcome = (reply.consume(&mut input).ok()?, str::from_utf8(input).unwrap());
            }
            Some(outcome)
        };
        assert_eq!(check(&[":1a\n"]), Some((true, "")));
        assert_eq!(check(&[":1a"]), Some((false, "")));
        assert_eq!(check(&[":", "2", "b\n:1"]), Some((true, ":1")));
        for wrong in [[":0", ""], [":1", "b\n"], [":2", "a\n"], [":1a", "-"]] {
            assert_eq!(check(&wrong), None, "{wrong:?}");
        }
    }
}
