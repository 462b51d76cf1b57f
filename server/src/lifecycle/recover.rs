//! Replays the log into a node and acts on the recovery verdict.
//!
//! Recovered records use the same `apply` as live commands. The server discards the node if the verdict refuses the
//! start.

use std::ops::Range;

use idem_engine::{Node, NodeConfig};
use idem_protocol::control::Role;
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{EpochReason, RawRecord, Record};
use idem_protocol::{Lsn, UnixMs};
use idem_results::Params;
use idem_store::disk::{self, Checked};
use idem_wal::recovery::advice::refusal_advice;
use idem_wal::recovery::{
    self, Finding, FindingKind, LogReport, RecordLocation, Sink, Verdict, VerifyOptions,
};
use idem_wal::storage::DiskStorage;

use super::cases::Fault;
use super::error::StartError;
use crate::config::Options;
use crate::core::configure_node;
use crate::os::exit::Exit;
use crate::results::Index;

/// The number of replayed records between two removals of expired keys.
const EXPIRY_INTERVAL: u32 = 256;

/// Rebuilds the state while `verify_log` reads the log.
pub(super) struct Rebuild {
    pub(super) node: Node,
    /// The first record that was not applied, because an earlier one must write to a result file.
    stopped_at: Option<Lsn>,
    /// The log belongs to a shard.
    pub(super) has_ownership: bool,
    /// The replayed records include the start of a log that walctl has made.
    pub(super) was_restored: bool,
    /// The highest database number in the log, plus one.
    databases_needed: u16,

    expiry: Expiry,
    options: Options,
    /// The error for data that exceeds the cgroup's limit. The node then lacks the rest of the log.
    fits: Result<(), String>,
}

impl Rebuild {
    /// The records that the node still lacks.
    pub(super) fn unapplied(&self, report: &LogReport) -> Range<Lsn> {
        self.stopped_at.unwrap_or(report.end_lsn)..report.end_lsn
    }

    fn check_memory(&mut self) {
        self.fits = self.options.check_loaded(self.node.used_bytes());
    }
}

/// Removes expired keys during a replay. A long log of short-lived keys must not need the memory of all of them at once.
#[derive(Default)]
pub(super) struct Expiry {
    records: u32,
}

impl Expiry {
    pub(super) fn after_record(&mut self, node: &mut Node, time: UnixMs) {
        self.records = (self.records + 1) % EXPIRY_INTERVAL;
        if self.records == 0 {
            node.expire_recovered(time);
        }
    }
}

/// Returns the smallest `databases` option that can hold this record.
fn databases_of(db: u8, record: &Record<'_>) -> u16 {
    match record {
        Record::Transaction { records } => records
            .iter()
            .map(|(db, record)| databases_of(db, &record))
            .max()
            .unwrap_or(0),
        _ => u16::from(db) + 1,
    }
}

impl Sink for Rebuild {
    fn reset(&mut self) {
        self.node.reset();
        self.was_restored = false;
        self.fits = Ok(());
        self.stopped_at = None;
        self.databases_needed = 0;
        self.has_ownership = false;
    }

    fn snapshot_item(&mut self, raw: &RawRecord<'_>, item: &SnapshotItem<'_>) {
        self.databases_needed = self.databases_needed.max(u16::from(raw.db) + 1);
        self.has_ownership |= matches!(item, SnapshotItem::Record(Record::Ownership { .. }));
        if self.fits.is_err() {
            return;
        }
        // A snapshot item has the lsn at which its partition was written. It occupies no log bytes.
        self.node.recover_item(raw.lsn, raw.time, raw.db, item);
        self.check_memory();
    }

    fn record(&mut self, _: RecordLocation<'_>, raw: &RawRecord<'_>, record: &Record<'_>) {
        self.databases_needed = self.databases_needed.max(databases_of(raw.db, record));
        self.has_ownership |= matches!(record, Record::Ownership { .. });
        if let Record::EpochStart { reason, .. } = record {
            self.was_restored |= *reason == EpochReason::Restore;
        }
        if self.node.catalog().has_ops() || self.fits.is_err() {
            self.stopped_at.get_or_insert(raw.lsn);
            return;
        }
        self.node.recover(raw.end(), raw.time, raw.db, record);
        self.expiry.after_record(&mut self.node, raw.time);
        self.check_memory();
    }
}

/// The caller passes the report to [`check_verdict`] and [`check_limits`] before it uses the node.
pub(super) fn recover(storage: &DiskStorage, options: &Options, config: NodeConfig) -> (Rebuild, LogReport) {
    let mut rebuild = Rebuild {
        node: Node::new(config),
        stopped_at: None,

        has_ownership: false,
        was_restored: false,
        databases_needed: 0,

        expiry: Expiry::default(),
        options: options.clone(),
        fits: Ok(()),
    };
    configure_node(&mut rebuild.node, options);
    let verify_options = VerifyOptions {
        retain_tail: true,
        ..VerifyOptions::default()
    };
    tracing::info!("reading the log in {}", options.dir.display());
    let report = recovery::verify_log(storage, &verify_options, &mut rebuild);

    (rebuild, report)
}

/// Fails if the data needs more memory or more databases than the options allow.
pub(super) fn check_limits(
    rebuild: &Rebuild,
    report: &LogReport,
    options: &Options,
) -> Result<(), StartError> {
    rebuild.fits.clone().map_err(StartError::usage)?;
    check_databases(
        rebuild.databases_needed,
        report.control.as_ref().map(|control| control.role),
        options,
    )
}

/// Fails if the data needs more databases than the option allows.
pub(super) fn check_databases(needed: u16, role: Option<Role>, options: &Options) -> Result<(), StartError> {
    // A replica or cluster node holds all databases of its primary, even those that its own clients cannot select.
    if needed > options.databases && role.is_none_or(|role| role == Role::Primary) {
        return Err(StartError::usage(format!(
            "databases: {} are configured, but the log in {} has records for {}; start with --databases {2} or more",
            options.databases,
            options.dir.display(),
            needed,
        )));
    }
    Ok(())
}

/// Loads the filters. Fails if the node cannot tell which keys a live result file has.
pub(super) fn check_files(
    storage: &DiskStorage,
    report: &LogReport,
    options: &Options,
    params: Params,
    earlier: Option<Index>,
    can_copy: bool,
) -> Result<Checked<DiskStorage>, (Fault, StartError)> {
    disk::check(storage, report, params, earlier.as_deref()).map_err(|unknown| {
        if let Some((_, fault)) = unknown.iter().find(|(_, fault)| fault.is_transient()) {
            let dir = options.dir.display();
            let message = format!("cannot read {dir}/{fault}; fix that, and start again");
            return (Fault::UnreadableFile, StartError::failure(message));
        }
        for (file, _) in unknown.iter().filter(|_| can_copy) {
            if let Err(error) = idem_wal::results::marks::set(storage, file.id) {
                let id = file.id;
                tracing::error!(
                    "cannot mark results/{id} as damaged, so a copy may reuse it; remove that file: {error}"
                );
            }
        }
        let reasons = String::from_iter(unknown.iter().take(10).map(|(_, reason)| format!("\n  {reason}")));
        let message = format!(
            "refused: {} result files in {} have neither readable keys nor an index, \
             so their operations could run again{reasons}\n\
             no data was changed.\n{}",
            unknown.len(),
            options.dir.display(),
            refusal_advice(report, &options.dir)
        );
        let refusal = StartError {
            exit: Exit::Refused,
            message,
        };
        (Fault::LostKeys, refusal)
    })
}

/// Logs the findings. Fails if the verdict does not allow a start.
pub(super) fn check_verdict(report: &LogReport, options: &Options) -> Result<(), StartError> {
    // A damaged redundant copy deserves a warning under every verdict.
    for finding in report
        .findings
        .iter()
        .filter(|finding| matches!(finding.kind, FindingKind::Warning(_)))
    {
        tracing::warn!("{}", describe(finding));
    }
    if !report.verdict.starts() {
        return Err(StartError {
            exit: Exit::Refused,
            message: refusal(report, options),
        });
    }
    let word = report.verdict.word();
    let lsn = report.end_lsn;
    match report.verdict {
        Verdict::TornTail => {
            for finding in report.reasons() {
                tracing::warn!("{}", describe(finding));
            }
            tracing::warn!(
                "{word}: truncating the log at lsn {lsn}; the tail is saved in wal/cut-{:020}-*.bin. \
                 `walctl dump {} --to-lsn {lsn}` shows the remaining records",
                lsn.get(),
                options.dir.display()
            );
        }
        Verdict::New => tracing::info!("{word}: {} has no log", options.dir.display()),
        _ => tracing::info!(records = report.records, "{word}: the log ends at lsn {lsn}"),
    }
    Ok(())
}

/// Formats the refusal for the operator: the verdict, its location and the next command.
fn refusal(report: &LogReport, options: &Options) -> String {
    use std::fmt::Write;
    let dir = options.dir.display();
    let mut text = format!("refused: {} in {dir}", report.verdict.word());
    // A hole can lie before `end_lsn`.
    if report.verdict != Verdict::Hole {
        text += &format!(": the log is valid up to lsn {}", report.end_lsn);
    }
    // The other refusing rows matter too: a truncated segment is a HOLE, and the floor then tells how much is lost.
    let mut reasons: Vec<_> = report.refusals().collect();
    // Several findings can describe the same corrupt record.
    reasons.dedup_by(|a, b| a.crcs.is_some() && a.location == b.location);
    for finding in reasons {
        write!(text, "\n  {}", describe(finding)).expect("a string takes every write");
    }
    write!(
        text,
        "\nnothing was changed; `walctl verify {dir}` shows all findings.\n{}",
        refusal_advice(report, &options.dir)
    )
    .expect("a string takes every write");
    text
}

/// Formats a finding as one line with its file, offset, lsns and checksums.
fn describe(finding: &Finding) -> String {
    use std::fmt::Write;
    let mut text = finding.message.clone();
    let mut add = |part: std::fmt::Arguments<'_>| text.write_fmt(part).expect("a string takes every write");
    if let Some(location) = &finding.location {
        add(format_args!(
            "; file {} offset {}",
            location.dir.join(&location.name),
            location.offset
        ));
    }
    if let Some(lsn) = finding.lsn {
        add(format_args!("; lsn {lsn}"));
    }
    if let Some(lsn) = finding.known_durable_lsn {
        add(format_args!("; known durable up to lsn {lsn}"));
    }
    if let Some((expected, found)) = finding.crcs {
        add(format_args!("; expected crc {expected:08x}, found {found:08x}"));
    }
    text
}
