//! A client that writes private keys and checks every reply against the model.

use idem_protocol::idem::TTL_MS_MAX;

use super::error::{WorkError, is_disk_error};
use super::model::{Expected, Lifetime, Model, Op, State, Terms, truncated};
use super::state::Oracle;
use crate::process::{Client, ClientError};
use crate::rng::Rng;

/// Keys per writer.
const KEYS: u64 = 12;
/// The maximum number of operations per pipeline.
const PIPELINE_MAX: u64 = 8;
/// The maximum size of results and values. Most are much smaller.
const VALUE_BYTES_MAX: u64 = 24 << 10;
/// Longer than any run, so that no record expires.
const TTL_MS_MIN: u64 = 3_600_000;
/// The deadlines of strings are a day apart, so that the tolerance cannot confuse two of them.
const DAY_MS: u64 = 86_400_000;
const FAR_FUTURE_MS: u64 = 4_000_000_000_000;

/// A writer across all cycles of a run.
#[derive(Debug)]
pub struct Writer {
    index: usize,
    rng: Rng,
    /// The newest operation's number; the first is 1.
    seq: u64,
    /// The state after the last acknowledged operation.
    model: Model,
    /// Sent without a reply so far, in order.
    in_flight: Vec<(u64, Op)>,
    /// An operation of this age was created after the running server's horizon, so it is not in doubt.
    age_ms_max: u64,
    /// Operations acknowledged.
    pub acknowledged: u64,
    /// Operations that were in flight when a connection broke.
    pub unknown: u64,
}

impl Writer {
    /// Writer `index` of a run.
    pub fn new(index: usize, rng: Rng) -> Writer {
        let model = (0..KEYS)
            .map(|number| (key_name(index, number), State::Absent))
            .collect();
        Writer {
            index,
            rng,
            seq: 0,
            model,
            in_flight: Vec::new(),
            age_ms_max: 0,
            acknowledged: 0,
            unknown: 0,
        }
    }

    /// Writes until the connection breaks. Returns an error when a reply is wrong.
    pub fn work(&mut self, client: &mut Client, oracle: &Oracle) -> Result<(), String> {
        loop {
            let step = if self.rng.below(10) == 0 {
                oracle.shared.work(client, &mut self.rng, self.index)
            } else {
                self.batch(client, oracle)
            };
            match step {
                Ok(()) => {}
                Err(WorkError::Broken(ClientError::Protocol(error))) => {
                    return Err(format!("malformed reply: {error}"));
                }
                Err(WorkError::Broken(ClientError::Timeout)) => {
                    return Err("timed out waiting for a reply".to_owned());
                }
                Err(WorkError::Broken(ClientError::Closed | ClientError::Io(_))) => return Ok(()),
                Err(WorkError::Refused) if oracle.disk_may_fail => return Ok(()),
                Err(WorkError::Refused) => return Err("MISCONF or IOERR although the disk works".to_owned()),
                Err(WorkError::Violation(text)) => return Err(format!("writer {}: {text}", self.index)),
            }
        }
    }

    /// Pipelines some operations, then checks their replies.
    fn batch(&mut self, client: &mut Client, oracle: &Oracle) -> Result<(), WorkError> {
        let mut ahead = self.model.clone();
        let mut bytes = Vec::new();
        let mut expected = Vec::new();
        let (mut count, mut inspection) = (self.rng.between(1, PIPELINE_MAX), None);
        while count > 0 {
            self.seq += 1;
            let op = inspection.take().unwrap_or_else(|| self.choose(&ahead));
            let state = &ahead[op.key()];
            op.announce(state, &oracle.deadlines);
            match &op {
                // A prompt INSPECT encloses the time of COMPLETE tightly, and fixes the deadline before the next crash.
                Op::Complete { key, .. } if state.kept().is_some() => {
                    inspection = Some(Op::Inspect { key: key.clone() });
                }
                _ => count -= 1,
            }
            let args = op.args();
            let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            bytes.extend(crate::process::client::encode_command(&args));
            expected.push(op.apply(&mut ahead));
            // The operation may take effect even if sending fails.
            self.in_flight.push((self.seq, op));
        }
        client.send_raw(&bytes)?;
        for expected in expected {
            let reply = client.receive()?;
            let (seq, op) = self.in_flight.remove(0);
            if is_disk_error(&reply) {
                // This operation did not happen. The later ones remain in flight.
                return Err(WorkError::Refused);
            }
            op.apply(&mut self.model);
            self.acknowledged += 1;
            let found = expected.check(&reply, &oracle.deadlines);
            found.map_err(|error| {
                WorkError::Violation(format!("operation {seq} {}: {error}", truncated(&op)))
            })?;
        }
        Ok(())
    }

    fn choose(&mut self, model: &Model) -> Op {
        let key = key_name(self.index, self.rng.below(KEYS));
        let state = model.get(&key).unwrap_or(&State::Absent);
        let fresh = || (format!("f{}", self.seq).into_bytes(), token(self.index, self.seq));
        // Usually reuse the record's tokens, so that most commands succeed.
        let (fingerprint, owner) = match state {
            State::Idem {
                fingerprint, owner, ..
            } if self.rng.below(8) > 0 => (fingerprint.clone(), owner.clone()),
            _ => fresh(),
        };
        match self.rng.below(20) {
            // A library repeats its BEGIN after a lost reply.
            0 if let Some(terms) = state.kept() => Op::Begin {
                key,
                fingerprint,
                owner,
                lifetime: Lifetime::Kept(terms),
            },
            0..=5 => Op::Begin {
                key,
                fingerprint,
                owner: token(self.index, self.seq),
                lifetime: self.lifetime(),
            },
            6..=9 => Op::Complete {
                key,
                fingerprint,
                owner,
                result: self.payload(),
            },
            10 => Op::Abort {
                key,
                fingerprint,
                owner,
            },
            11..=12 => {
                let deadline_ms = (self.rng.below(2) == 0).then(|| FAR_FUTURE_MS + self.seq * DAY_MS);
                Op::Set {
                    key,
                    value: self.payload(),
                    deadline_ms,
                }
            }
            13..=14 => Op::Del { key },
            15..=17 => Op::Inspect { key },
            _ => Op::Get { key },
        }
    }

    fn lifetime(&mut self) -> Lifetime {
        let ttl_ms = self.rng.between(TTL_MS_MIN, TTL_MS_MAX);
        if self.rng.below(3) == 0 {
            return Lifetime::Plain { ttl_ms };
        }
        let age_ms_max = self.rng.pick(&[0, self.age_ms_max]);
        Lifetime::Kept(Terms {
            ttl_ms,
            hold_ms: self.rng.between(TTL_MS_MIN, ttl_ms),
            age_ms: self.rng.between(0, age_ms_max),
        })
    }

    /// A value that identifies its operation to readers.
    fn payload(&mut self) -> Vec<u8> {
        let mut bytes = token(self.index, self.seq);
        let filler_max = if self.rng.below(8) == 0 {
            VALUE_BYTES_MAX
        } else {
            64
        };
        let filler = self.rng.between(0, filler_max);
        let seed = self.rng.next().to_le_bytes();
        bytes.extend(
            seed.iter()
                .cycle()
                .take(usize::try_from(filler).expect("a few KiB")),
        );
        bytes
    }

    /// Checks the state after a crash and continues from it. The state must reflect a prefix of the operations in
    /// flight that includes every observed one.
    pub fn resume(&mut self, client: &mut Client, oracle: &Oracle) -> Result<(), String> {
        let observed = self.observe(client, oracle)?;
        let horizon_age_ms = client.ask("HORIZON").as_int().map_or(u64::MAX, i64::unsigned_abs);
        self.age_ms_max = horizon_age_ms.min(TTL_MS_MIN / 2);
        let observed_seq = oracle.observed(self.index);
        let prefix_min = self
            .in_flight
            .iter()
            .take_while(|(seq, _)| *seq <= observed_seq)
            .count();
        let mut candidate = self.model.clone();
        let mut differences = String::new();
        for prefix in 0..=self.in_flight.len() {
            if prefix > 0 {
                self.in_flight[prefix - 1].1.apply(&mut candidate);
            }
            if prefix < prefix_min {
                continue;
            }
            match difference(&candidate, &observed) {
                None => {
                    self.model = candidate;
                    self.unknown += u64::try_from(self.in_flight.len()).expect("the number is small");
                    self.in_flight.clear();
                    return Ok(());
                }
                Some(text) => {
                    differences += &format!("\n  with {prefix} of the operations in flight: {text}")
                }
            }
        }
        let in_flight = truncated(&self.in_flight);
        Err(format!(
            "writer {}: the recovered state is not the acknowledged state plus a prefix of the operations in \
             flight ({prefix_min} of them observed): {in_flight}{differences}",
            self.index
        ))
    }

    fn observe(&self, client: &mut Client, oracle: &Oracle) -> Result<Model, String> {
        let mut observed = Model::new();
        for key in self.model.keys() {
            let mut ask = |args: &[&[u8]]| client.call(args).map_err(|error| format!("{key}: {error}"));
            let get = ask(&[b"GET", key.as_bytes()])?;
            let pttl = ask(&[b"PTTL", key.as_bytes()])?;
            let state = State::observe(&get, &pttl).map_err(|error| format!("{key}: {error}"))?;
            if state.record().is_some() {
                let inspection = ask(&[b"IDEM", key.as_bytes(), b"INSPECT"])?;
                let expected = Expected::Inspection(state.clone());
                expected
                    .check(&inspection, &oracle.deadlines)
                    .map_err(|error| format!("{key}: {error}"))?;
            }
            observed.insert(key.clone(), state);
        }
        Ok(observed)
    }
}

/// The first key that differs.
fn difference(expected: &Model, observed: &Model) -> Option<String> {
    expected.iter().find_map(|(key, state)| {
        let found = observed.get(key).unwrap_or(&State::Absent);
        (!state.is_observed_as(found))
            .then(|| format!("{key} should be {}, is {}", truncated(state), truncated(found)))
    })
}

/// The name of a writer's key.
pub(super) fn key_name(writer: usize, number: u64) -> String {
    format!("w{writer}:{number}")
}

/// A random key of a random writer.
pub(super) fn random_key(writers: usize, rng: &mut Rng) -> String {
    key_name(rng.index(writers), rng.below(KEYS))
}

/// `w<writer>-<operation>-`
fn token(writer: usize, seq: u64) -> Vec<u8> {
    format!("w{writer}-{seq}-").into_bytes()
}

/// The writer and operation number in a token or payload.
pub(super) fn token_seq(bytes: &[u8]) -> Option<(usize, u64)> {
    let mut parts = bytes.strip_prefix(b"w")?.splitn(3, |byte| *byte == b'-');
    let mut number = || std::str::from_utf8(parts.next()?).ok()?.parse::<u64>().ok();
    let (writer, seq) = (number()?, number()?);
    Some((usize::try_from(writer).ok()?, seq))
}

#[cfg(test)]
mod tests {
    use super::{token, token_seq};

    #[test]
    fn a_token_identifies_its_operation() {
        let mut bytes = token(3, 77);
        bytes.extend_from_slice(b"\xff--\0");
        assert_eq!(token_seq(&bytes), Some((3, 77)));
        for bytes in [&b"w3"[..], b"", b"x1-2-", b"w-2-", b"w1-\xff-"] {
            assert_eq!(token_seq(bytes), None);
        }
    }
}
