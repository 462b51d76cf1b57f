//! The counted work. Keys have 20 bytes, fingerprints 64, owners 32 and results 256.

use std::error::Error;
use std::hint::black_box;

use idem_engine::{NoHost, Node, NodeConfig, Request, Session};
use idem_protocol::UnixMs;
use idem_protocol::resp::decode::{DecodeStep, Decoder, Limits};
use idem_protocol::resp::encode::{Protocol, Reply, encode};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{RawRecord, Record};
use idem_results::Params;
use idem_store::{StoreLog, disk};
use idem_wal::batch::Spare;
use idem_wal::recovery::{self, OpenParams, RecordLocation, Sink, VerifyOptions};
use idem_wal::segment::make_spare;
use idem_wal::storage::DiskStorage;
use idem_wal::writer::LogWriter;

pub(crate) type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The commands of one phase.
pub(crate) const OPERATIONS: u64 = 20_000;
/// The records that a start then replays, without the EpochStart and the Seal.
pub(crate) const RECORDS: u64 = 2 * OPERATIONS;
/// The commands of one group commit.
const BATCH_COMMANDS: u64 = 100;
const RESULT: [u8; 256] = [b'r'; 256];
const NOW: UnixMs = UnixMs::new(1_800_000_000_000);
/// One segment holds all records.
const SEGMENT_BYTES: u64 = 32 << 20;
const BULK_BYTES_MAX: usize = 16 << 20;

/// Runs four phases with plain commands, and four with those of the libraries under a prefix that has a limit.
pub(crate) fn run() -> Result {
    let prefixes = String::from_iter((0..64).map(|team| format!("order:{team:06}=1000000000,")));
    run_phases("", "")?;
    run_phases("HOLD 60000 KEEP RETRYABLE FENCE", &prefixes)
}

fn run_phases(begin_options: &str, prefixes: &str) -> Result {
    let directory = tempfile::tempdir()?;
    let storage = DiskStorage::open(directory.path())?;
    let mut server = Server::start(&storage, new_node(prefixes)?)?;
    let begin_arguments = format!("86400000 {begin_options}");
    let begin_arguments = Vec::from_iter(begin_arguments.split_whitespace().map(str::as_bytes));

    let begins = batches("BEGIN", 'a', &begin_arguments);
    counted(&mut || server.run(&begins, b"$8\r\nacquired\r\n"))?;

    let completions = batches("COMPLETE", 'a', &[&RESULT]);
    counted(&mut || {
        server.run(&completions, b":1\r\n")?;
        server.seal()
    })?;

    let retries = batches("BEGIN", 'b', &begin_arguments);
    counted(&mut || server.run(&retries, b"$9\r\ncompleted\r\n"))?;

    let mut recovered = Recovered(new_node(prefixes)?);
    counted(&mut || {
        let report = recovery::verify_log(&storage, &VerifyOptions::default(), &mut recovered);
        assert!(report.verdict.starts() && report.records >= RECORDS, "{report:?}");
        Ok(())
    })
}

/// Callgrind counts each call of this function separately, and finds it by its name.
#[inline(never)]
fn counted(work: &mut dyn FnMut() -> Result) -> Result {
    // Without this, the call would become a jump.
    black_box(work())
}

/// One command for each operation. `attempt` is the first byte of the owners.
fn batches(action: &str, attempt: char, arguments: &[&[u8]]) -> Vec<Vec<u8>> {
    let mut batches = Vec::new();
    for number in 0..OPERATIONS {
        if number % BATCH_COMMANDS == 0 {
            batches.push(Vec::new());
        }
        let head = format!("IDEM order:{number:014} {action} {number:064} {attempt}{number:031}");
        let words = head
            .split(' ')
            .map(str::as_bytes)
            .chain(arguments.iter().copied());
        let command = Reply::Array(words.map(Reply::Bulk).collect());
        encode(
            &command,
            Protocol::Resp2,
            batches.last_mut().expect("a batch has begun"),
        );
    }
    batches
}

fn new_node(prefixes: &str) -> Result<Node> {
    let mut node = Node::new(NodeConfig {
        databases: 16,
        hash_seed: [1, 2, 3, 4],
        bulk_bytes_max: BULK_BYTES_MAX,
        is_shard: false,
    });
    node.set_prefixes(prefixes.parse()?);
    Ok(node)
}

/// The server's path of a command, without its threads and sockets.
struct Server {
    node: Node,
    log: StoreLog,
    writer: LogWriter<DiskStorage>,
    files: disk::Replay<DiskStorage>,
    /// The buffer of the last group, which the next one reuses.
    group_buffer: Vec<u8>,
}

impl Server {
    fn start(storage: &DiskStorage, mut node: Node) -> Result<Server> {
        let report = recovery::verify_log(storage, &VerifyOptions::default(), &mut Recovered(new_node("")?));
        let checked = disk::check(storage, &report, Params::new([7; 16]), None)
            .map_err(|_| "a new directory has no files")?;
        let params = OpenParams {
            now: NOW,
            segment_bytes: SEGMENT_BYTES,
            entropy: Box::new(|| [7; 16]),
        };
        let mut opened = recovery::open(storage, report, params)?;
        for number in 0..3 {
            let spare = Spare {
                number,
                bytes: SEGMENT_BYTES,
            };
            make_spare(storage, spare, &mut || {})?;
            opened.batch.spare_ready(spare);
        }
        let files = checked.open(&mut node)?;
        node.open(opened.end_lsn, opened.log_time, opened.epoch);
        Ok(Server {
            node,
            log: StoreLog::open(opened.batch, u64::MAX),
            writer: opened.writer,
            files,
            group_buffer: Vec::new(),
        })
    }

    /// Runs each batch as one group. Its last reply must contain `expected`.
    fn run(&mut self, batches: &[Vec<u8>], expected: &[u8]) -> Result {
        let limits = Limits::with_bulk_bytes(BULK_BYTES_MAX);
        let mut decoder = Decoder::new();
        let mut session = Session::default();
        let mut replies = Vec::new();
        for batch in batches {
            replies.clear();
            let mut input = &batch[..];
            let mut last_reply = 0;
            while let DecodeStep::Command { consumed } = decoder.step(input, &limits) {
                let request = Request::resolve(decoder.args(input), NOW).map_err(String::from)?;
                last_reply = replies.len();
                self.node
                    .execute(&mut session, request, &mut self.log, &mut NoHost, &mut replies)
                    .map_err(|retry| format!("a command has to wait: {retry:?}"))?;
                input = &input[consumed..];
            }
            let reply = &replies[last_reply..];
            assert!(
                input.is_empty() && reply.windows(expected.len()).any(|part| part == expected),
                "{}",
                reply.escape_ascii()
            );
            self.commit()?;
        }
        Ok(())
    }

    /// Finishes the result file, and indexes it.
    fn seal(&mut self) -> Result {
        assert!(self.node.append_seal(NOW, &mut self.log), "the segment has room");
        self.commit()
    }

    fn commit(&mut self) -> Result {
        if let Some(mut group) = self.log.batch.take(std::mem::take(&mut self.group_buffer)) {
            self.writer.write(&mut group)?;
            let synced = self.writer.sync()?;
            self.node.progress(synced, synced);
            self.group_buffer = group.bytes;
        }
        Ok(self.files.flush(&mut self.node, 0)?)
    }
}

struct Recovered(Node);

impl Sink for Recovered {
    fn reset(&mut self) {
        self.0.reset();
    }

    fn snapshot_item(&mut self, raw: &RawRecord<'_>, item: &SnapshotItem<'_>) {
        self.0.recover_item(raw.lsn, raw.time, raw.db, item);
    }

    fn record(&mut self, _: RecordLocation<'_>, raw: &RawRecord<'_>, record: &Record<'_>) {
        self.0.recover(raw.end(), raw.time, raw.db, record);
    }
}
