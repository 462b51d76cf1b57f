//! The control file: the state that a node needs before it reads its log.
//!
//! The file holds two copies of the state, at offsets 0 and 65536. The server updates them in place, one after the other.
//! The valid copy with the highest sequence number counts. Where the file and the log differ, the log wins.
//!
//! | size | field of one copy |
//! |---|---|
//! | 8 | magic `IDEMCTL2` |
//! | 4 | format version |
//! | 4 | body length: the bytes between this field and the CRC |
//! | 8 | sequence number |
//! | 16, 16 | node id, cluster id |
//! | 1 | role: 0 primary, 1 replica, 2 cluster node |
//! | string | address of the primary |
//! | 8, 8 | newest known epoch and its nonce |
//! | 8 | clock offset, signed milliseconds |
//! | … | epoch history, as in a snapshot trailer |
//! | 8, 8, 8 | start lsn of the newest snapshot, first lsn of the newest segment, clean mark; 2^64 − 1 = none |
//! | 1, … | [`PendingChange`]: 0 none; 1 resync; 2 install, string; 3 rewind, lsn, string; 4 restore, time; 5 ahead; 6 first copy |
//! | 8 | committed floor |
//! | 1 | cause of a horizon that is due; 0 = none |
//! | 8 | [`Control::expired_until`] |
//! | 4, … | the number of [`Control::ancestors`], and 16 bytes for each |
//! | 1, 1 | from format 7 on: [`Control::sync_replicas`], [`Control::is_counted`] |
//! | 1, …, 1, … | from format 7 on: [`Control::present_replicas`] and [`Control::replaced_replicas`], each as a count and 16 bytes per id |
//! | 1, … | from format 7 on: [`Control::boot_mark`]: 0 none; 1, boot id (16), uptime in milliseconds (8), time (8) |
//! | 4 | CRC-32 of all preceding bytes of the copy |

use crate::clock::{BootId, BootMark};
use crate::cursor::{Cursor, put_ancestors, put_epoch, put_string, read_ancestors, u32_at};
use crate::horizon::HorizonCause;
use crate::snapshot::{put_history, read_history};
use crate::wal::{BodyError, FORMAT_VERSION, HeaderError, check_format};
use crate::{ClusterId, Epoch, HistoryEntry, Lsn, NodeId, UnixMs};

/// The first eight bytes of each copy.
pub const MAGIC: [u8; 8] = *b"IDEMCTL2";
/// The space reserved for one copy, and the offset of the second copy.
pub const SLOT_BYTES: usize = 64 << 10;
/// Bytes before the body: magic, format, length.
const PREFIX_BYTES: usize = 16;
/// The first format that stores the fields from [`Control::sync_replicas`] to [`Control::replaced_replicas`].
const SYNC_REPLICAS_FORMAT: u32 = 7;
/// The first format that stores [`Control::boot_mark`].
const BOOT_MARK_FORMAT: u32 = 7;

/// A change of several steps that has begun and is not finished.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PendingChange {
    /// No change is in progress.
    #[default]
    None,
    /// An earlier server stored this to let a replica discard its records. It permits nothing now, and no server writes it.
    Resync,
    /// This is the control file of a new copy.
    Install {
        /// The place of the old log.
        old_log: DivergedName,
    },
    /// A cluster node is truncating a diverged tail. The next start completes the truncation.
    Rewind(Rewind),
    /// A restored directory has not been started yet. A start on the UTC date of the restore accepts the old time of the log.
    Restore {
        /// The wall clock at the restore.
        at: UnixMs,
    },
    /// The replica has met a primary that lacks some of its records. Until it has followed a log that has them, it makes no new copy.
    Ahead,
    /// `walctl init --replicaof` has prepared the directory. It has no log, and the server must copy the primary.
    FirstCopy,
}

/// The truncation of a diverged tail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rewind {
    /// The new end of the log.
    pub lsn: Lsn,
    /// The place of the tail.
    pub name: DivergedName,
}

/// The name of a directory in `diverged/`, such as `<epoch>-<lsn>`, with one `+` for each earlier use of that name.
/// A start moves files there, so the decoder accepts only these characters, which cannot lead out of `diverged/`.
pub type DivergedName = String;

impl PendingChange {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            PendingChange::None => out.push(0),
            PendingChange::Resync => out.push(1),
            PendingChange::Install { old_log } => {
                out.push(2);
                put_string(out, old_log.as_bytes());
            }
            PendingChange::Rewind(Rewind { lsn, name }) => {
                out.push(3);
                out.extend_from_slice(&lsn.get().to_le_bytes());
                put_string(out, name.as_bytes());
            }
            PendingChange::Restore { at } => {
                out.push(4);
                out.extend_from_slice(&at.get().to_le_bytes());
            }
            PendingChange::Ahead => out.push(5),
            PendingChange::FirstCopy => out.push(6),
        }
    }

    fn read(cursor: &mut Cursor<'_>) -> Result<PendingChange, BodyError> {
        Ok(match cursor.u8()? {
            0 => PendingChange::None,
            1 => PendingChange::Resync,
            2 => PendingChange::Install {
                old_log: read_diverged_name(cursor)?,
            },
            3 => PendingChange::Rewind(Rewind {
                lsn: cursor.lsn()?,
                name: read_diverged_name(cursor)?,
            }),
            4 => PendingChange::Restore {
                at: read_time(cursor)?,
            },
            5 => PendingChange::Ahead,
            6 => PendingChange::FirstCopy,
            other => return Err(BodyError::Reason(other)),
        })
    }
}

/// Whether `name` has the characters of a [`DivergedName`].
pub fn is_diverged_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| b"0123456789-+".contains(&byte))
}

fn read_diverged_name(cursor: &mut Cursor<'_>) -> Result<DivergedName, BodyError> {
    let name = read_text(cursor)?;
    is_diverged_name(&name)
        .then_some(name)
        .ok_or(BodyError::DivergedName)
}

/// The replication role of a node. The numbers are the bytes on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Role {
    /// Accepts writes.
    #[default]
    Primary = 0,
    /// Replicates the log of a primary.
    Replica = 1,
    /// Belongs to a cluster that elects its primary.
    ClusterNode = 2,
}

/// The state that the control file stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Control {
    /// Identifies this data directory.
    pub node: NodeId,
    /// Identifies the log; a primary and its replicas share it.
    pub cluster: ClusterId,
    /// The replication role.
    pub role: Role,
    /// `HOST:PORT` of the primary; empty on a primary. A replica of a cluster appends `,HOST:PORT` for each voter.
    pub primary_address: String,
    /// The newest epoch that this node knows of.
    pub newest_epoch: Epoch,
    /// The server's clock minus this machine's wall clock ([`crate::clock`]).
    pub clock_offset_ms: i64,
    /// The epochs whose EpochStart is durable on this node, oldest first.
    pub history: Vec<HistoryEntry>,
    /// Start lsn of the newest published snapshot.
    pub newest_snapshot: Option<Lsn>,
    /// First lsn of the newest segment. Written after its directory entry is synced and before its first frame.
    pub newest_segment: Option<Lsn>,
    /// The clean mark: the end lsn at a clean shutdown. Cleared before the next frame.
    pub clean_end: Option<Lsn>,
    /// The change that is in progress.
    pub pending_change: PendingChange,
    /// The committed floor: the log is synced at least up to here, and no failover can truncate it below.
    pub committed: Lsn,
    /// The log may have lost records, so the next EpochStart must set the horizon. The cause is stored before the node
    /// can become a primary, and cleared after that record is synced. No crash can therefore skip the horizon.
    pub horizon_due: Option<HorizonCause>,
    /// A full replica has removed result files that had expired by this time of its primary. Its log can end earlier, and a
    /// start would otherwise take those files for lost ones.
    pub expired_until: UnixMs,
    /// The cluster ids of the logs from which a restore or a repair has made this one, the nearest first. They have served
    /// the same callers, so `walctl merge` accepts them. They never change for one cluster id, and a copy takes them with that id.
    pub ancestors: Vec<ClusterId>,
    /// The number of replicas that this directory's replies wait for while it is the primary's, unless the configuration has a number.
    pub sync_replicas: u8,
    /// The primary has told this replica that it has every record that a client has seen, and that all further replies wait for it.
    pub is_counted: bool,
    /// The replicas that were caught up when this primary last had exactly as many as it waits for. A replica lists its primary.
    pub present_replicas: Vec<NodeId>,
    /// The replicas that have been among those and no longer are, the latest first.
    pub replaced_replicas: Vec<NodeId>,
    /// The server's clock in terms of the boot clock, with which a start within the same boot measures its downtime.
    pub boot_mark: Option<BootMark>,
}

/// One of the two copies in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlCopy {
    /// The format version. A decoded copy keeps it, and thus encodes to the same bytes again.
    pub format: u32,
    /// Increases with every update.
    pub sequence: u64,
    /// The state after that update.
    pub control: Control,
}

impl Control {
    /// Encodes a whole new file: two copies with sequence number 1, each padded with zeros to [`SLOT_BYTES`].
    ///
    /// # Panics
    /// If a copy exceeds [`SLOT_BYTES`]. A slot has room for about 1500 history entries.
    pub fn encode(&self) -> Vec<u8> {
        let mut slot = ControlCopy::new(1, self.clone()).encode();
        assert!(slot.len() <= SLOT_BYTES, "the caller bounds the history");
        slot.resize(SLOT_BYTES, 0);
        slot.repeat(2)
    }

    /// Decodes a whole file. See [`Control::from_copies`] for the errors.
    pub fn decode(file: &[u8]) -> Result<Self, HeaderError> {
        let slots = file.chunks(SLOT_BYTES).take(2);
        Self::from_copies(slots.map(ControlCopy::decode))
    }

    /// Selects the valid copy with the highest sequence number.
    ///
    /// # Errors
    /// `OtherFormat` if any copy has an unsupported format, because the other copy may be stale. `Damaged` if no copy is valid.
    pub fn from_copies(
        copies: impl IntoIterator<Item = Result<ControlCopy, HeaderError>>,
    ) -> Result<Self, HeaderError> {
        let intact = copies
            .into_iter()
            .filter(|copy| *copy != Err(HeaderError::Damaged));
        let valid: Vec<ControlCopy> = intact.collect::<Result<_, _>>()?;
        let newest = valid.into_iter().max_by_key(|copy| copy.sequence);
        newest.map(|copy| copy.control).ok_or(HeaderError::Damaged)
    }
}

impl ControlCopy {
    /// A copy in the format that this build writes.
    pub fn new(sequence: u64, control: Control) -> ControlCopy {
        ControlCopy {
            format: FORMAT_VERSION,
            sequence,
            control,
        }
    }

    /// Encodes the copy without padding.
    pub fn encode(&self) -> Vec<u8> {
        let control = &self.control;
        let mut body = self.sequence.to_le_bytes().to_vec();
        body.extend_from_slice(&control.node.0);
        body.extend_from_slice(&control.cluster.0);
        body.push(control.role as u8);
        put_string(&mut body, control.primary_address.as_bytes());
        put_epoch(&mut body, control.newest_epoch);
        body.extend_from_slice(&control.clock_offset_ms.to_le_bytes());
        put_history(&mut body, &control.history);
        put_lsn(&mut body, control.newest_snapshot);
        put_lsn(&mut body, control.newest_segment);
        put_lsn(&mut body, control.clean_end);
        control.pending_change.put(&mut body);
        body.extend_from_slice(&control.committed.get().to_le_bytes());
        body.push(HorizonCause::encode(control.horizon_due));
        body.extend_from_slice(&control.expired_until.get().to_le_bytes());
        put_ancestors(&mut body, &control.ancestors);
        if self.format >= SYNC_REPLICAS_FORMAT {
            body.extend_from_slice(&[control.sync_replicas, control.is_counted.into()]);
            put_nodes(&mut body, &control.present_replicas);
            put_nodes(&mut body, &control.replaced_replicas);
        }
        if self.format >= BOOT_MARK_FORMAT {
            put_boot_mark(&mut body, control.boot_mark);
        }

        let mut out = MAGIC.to_vec();
        out.extend_from_slice(&self.format.to_le_bytes());
        put_string(&mut out, &body);
        let crc = crc32fast::hash(&out);
        out.extend_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes the copy at the start of `slot`. Bytes after its CRC are ignored.
    pub fn decode(slot: &[u8]) -> Result<Self, HeaderError> {
        if slot.len() < PREFIX_BYTES + 4 || slot[..8] != MAGIC {
            return Err(HeaderError::Damaged);
        }
        let body_bytes = usize::try_from(u32_at(slot, 12)).unwrap_or(usize::MAX);
        if body_bytes == 0 || body_bytes > slot.len() - PREFIX_BYTES - 4 {
            return Err(HeaderError::Damaged);
        }
        let (checked, rest) = slot.split_at(PREFIX_BYTES + body_bytes);
        if u32_at(rest, 0) != crc32fast::hash(checked) {
            return Err(HeaderError::Damaged);
        }
        let format = check_format(u32_at(slot, 8))?;
        Self::decode_body(format, &checked[PREFIX_BYTES..]).map_err(|_| HeaderError::Damaged)
    }

    fn decode_body(format: u32, body: &[u8]) -> Result<Self, BodyError> {
        let mut cursor = Cursor::new(body);
        let sequence = cursor.u64()?;
        let mut control = Control {
            node: cursor.node()?,
            cluster: ClusterId(cursor.array()?),
            role: match cursor.u8()? {
                0 => Role::Primary,
                1 => Role::Replica,
                2 => Role::ClusterNode,
                other => return Err(BodyError::Reason(other)),
            },
            primary_address: read_text(&mut cursor)?,
            newest_epoch: cursor.epoch()?,
            clock_offset_ms: i64::from_le_bytes(cursor.array()?),
            history: read_history(&mut cursor)?,
            newest_snapshot: read_lsn(&mut cursor)?,
            newest_segment: read_lsn(&mut cursor)?,
            clean_end: read_lsn(&mut cursor)?,
            pending_change: PendingChange::read(&mut cursor)?,
            committed: cursor.lsn()?,
            horizon_due: HorizonCause::decode(cursor.u8()?)?,
            expired_until: read_time(&mut cursor)?,
            ancestors: read_ancestors(&mut cursor)?,
            sync_replicas: 0,
            is_counted: false,
            present_replicas: Vec::new(),
            replaced_replicas: Vec::new(),
            boot_mark: None,
        };
        if format >= SYNC_REPLICAS_FORMAT {
            control.sync_replicas = cursor.u8()?;
            control.is_counted = match cursor.u8()? {
                0 => false,
                1 => true,
                other => return Err(BodyError::Reason(other)),
            };
            control.present_replicas = read_nodes(&mut cursor)?;
            control.replaced_replicas = read_nodes(&mut cursor)?;
        }
        if format >= BOOT_MARK_FORMAT {
            control.boot_mark = read_boot_mark(&mut cursor)?;
        }
        if cursor.is_at_end() {
            Ok(ControlCopy {
                format,
                sequence,
                control,
            })
        } else {
            Err(BodyError::TrailingBytes)
        }
    }
}

fn put_nodes(out: &mut Vec<u8>, nodes: &[NodeId]) {
    out.push(u8::try_from(nodes.len()).expect("a primary bounds its lists of replicas"));
    out.extend(nodes.iter().flat_map(|node| node.0));
}

fn read_nodes(cursor: &mut Cursor<'_>) -> Result<Vec<NodeId>, BodyError> {
    (0..cursor.u8()?).map(|_| Ok(cursor.node()?)).collect()
}

fn put_boot_mark(out: &mut Vec<u8>, mark: Option<BootMark>) {
    out.push(mark.is_some().into());
    if let Some(mark) = mark {
        out.extend_from_slice(&mark.boot.0);
        out.extend_from_slice(&mark.uptime_ms.to_le_bytes());
        out.extend_from_slice(&mark.time.get().to_le_bytes());
    }
}

fn read_boot_mark(cursor: &mut Cursor<'_>) -> Result<Option<BootMark>, BodyError> {
    match cursor.u8()? {
        0 => Ok(None),
        1 => Ok(Some(BootMark {
            boot: BootId(cursor.array()?),
            uptime_ms: cursor.u64()?,
            time: read_time(cursor)?,
        })),
        other => Err(BodyError::Reason(other)),
    }
}

fn put_lsn(out: &mut Vec<u8>, lsn: Option<Lsn>) {
    out.extend_from_slice(&lsn.unwrap_or(Lsn::MAX).get().to_le_bytes());
}

fn read_lsn(cursor: &mut Cursor<'_>) -> Result<Option<Lsn>, BodyError> {
    let lsn = cursor.lsn()?;
    Ok((lsn != Lsn::MAX).then_some(lsn))
}

fn read_time(cursor: &mut Cursor<'_>) -> Result<UnixMs, BodyError> {
    cursor.time()?.map_err(BodyError::Time)
}

fn read_text(cursor: &mut Cursor<'_>) -> Result<String, BodyError> {
    let text = std::str::from_utf8(cursor.string()?).map_err(|_| BodyError::AddressNotUtf8)?;
    Ok(text.to_owned())
}
