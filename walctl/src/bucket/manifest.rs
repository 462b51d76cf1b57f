//! The names and the contents of the objects. The [parent module](super) shows the layout.

use std::fmt::Write;

use idem_protocol::control::{Control, ControlCopy};
use idem_protocol::results::{Checksum, FileId, ListedFile};
use idem_protocol::wal::{parse_segment_name, parse_snapshot_name};
use idem_protocol::{Lsn, NodeId, UnixMs};
use idem_wal::storage::Dir;
use serde::{Deserialize, Serialize};

use super::PART_BYTES;

pub(super) const RESULTS: &str = "results/";

/// A place in the log. The time comes first, because a forced failover can continue at a lower lsn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Moment {
    pub(super) time_ms: u64,
    pub(super) lsn: u64,
}

impl Moment {
    pub(super) fn new(time: UnixMs, lsn: Lsn) -> Moment {
        Moment {
            time_ms: time.get(),
            lsn: lsn.get(),
        }
    }

    pub(super) fn time(self) -> UnixMs {
        UnixMs::new(self.time_ms)
    }
}

/// The description of one copy, stored as JSON.
///
/// It does not repeat the result files that the snapshot lists, so its size does not grow with them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Manifest {
    /// The earliest state that the copy can give.
    pub(super) start: Moment,
    pub(super) end: Moment,
    /// One copy of the control file's state, in hexadecimal.
    pub(super) control: String,
    /// The snapshot, the segments, and each result file that is damaged in the backup and thus cannot be shared.
    pub(super) files: Vec<File>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    pub(super) name: String,
    /// The parts cover the file from its beginning. The rest is zeros.
    pub(super) bytes: u64,
    pub(super) parts: Vec<Part>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Part {
    pub(super) offset: u64,
    pub(super) bytes: u32,
    pub(super) checksum: u64,
}

impl Part {
    pub(super) fn of(offset: u64, contents: &[u8]) -> Part {
        Part {
            offset,
            bytes: u32::try_from(contents.len()).expect("a part is small"),
            checksum: checksum(contents),
        }
    }

    pub(super) fn end(self) -> u64 {
        self.offset + u64::from(self.bytes)
    }

    pub(super) fn key(self, generation: &Generation, file: &str) -> String {
        format!(
            "{}parts/{file}.{}.{:016x}",
            generation.0, self.offset, self.checksum
        )
    }
}

impl File {
    /// `None` for a name that no backup has. A manifest can thus not lead out of the directory.
    pub(super) fn dir(&self) -> Option<Dir> {
        match self.name.as_str() {
            name if parse_segment_name(name).is_some() => Some(Dir::Wal),
            name if parse_snapshot_name(name).is_some() => Some(Dir::Snap),
            name => FileId::parse(name).map(|_| Dir::Results),
        }
    }
}

impl Manifest {
    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a manifest has only strings and numbers")
    }

    /// `None` for the manifest of another version.
    pub(super) fn decode(bytes: &[u8]) -> Option<Manifest> {
        let manifest: Manifest = serde_json::from_slice(bytes).ok()?;
        let is_valid = |file: &File| {
            let fits = |part: &Part| {
                part.bytes <= PART_BYTES && part.offset.saturating_add(part.bytes.into()) <= file.bytes
            };
            file.dir().is_some() && file.parts.iter().all(fits)
        };
        (manifest.files.iter().all(is_valid) && manifest.control().is_some()).then_some(manifest)
    }

    pub(super) fn file(&self, name: &str) -> Option<&File> {
        self.files.iter().find(|file| file.name == name)
    }

    /// Whether the log of `later` continues that of this copy, or equals it.
    pub(super) fn leads_to(&self, later: &Manifest) -> bool {
        let [own, other] =
            [self, later].map(|copy| copy.control().expect("the manifest was checked").history);
        let Some(last) = own.last() else {
            return true;
        };
        other
            .iter()
            .position(|entry| entry.epoch == last.epoch)
            .is_some_and(|index| {
                let epoch_end = other
                    .get(index + 1)
                    .map_or(later.end.lsn, |next| next.first_lsn.get());
                self.end.lsn <= epoch_end
            })
    }

    pub(super) fn control(&self) -> Option<Control> {
        let byte = |digits: &[u8]| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        let bytes: Vec<u8> = self
            .control
            .as_bytes()
            .chunks(2)
            .map(byte)
            .collect::<Option<_>>()?;
        ControlCopy::decode(&bytes).ok().map(|copy| copy.control)
    }
}

/// The value for [`Manifest::control`].
pub(super) fn encode_control(control: Control) -> String {
    let mut text = String::new();
    for byte in ControlCopy::new(1, control).encode() {
        write!(text, "{byte:02x}").expect("a string takes any text");
    }
    text
}

/// The prefix of one generation's keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Generation(String);

impl Generation {
    /// Each generation of a backup has its own node id.
    pub(super) fn new(node: NodeId) -> Generation {
        Generation(format!("gen-{node}/"))
    }

    /// The generation to which a key belongs.
    pub(super) fn of(key: &str) -> Option<Generation> {
        let (node, _) = key.strip_prefix("gen-")?.split_once('/')?;
        let is_id = node.len() == 32 && node.bytes().all(|digit| digit.is_ascii_hexdigit());
        is_id.then(|| Generation(format!("gen-{node}/")))
    }

    pub(super) fn prefix(&self) -> &str {
        &self.0
    }

    /// The prefix of the key of the list of its result files. The list has one name per line.
    pub(super) fn needs(&self) -> String {
        format!("{}needs-", self.0)
    }
}

/// A complete copy, as the key of its manifest describes it. The newest copy is the greatest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CopyName {
    pub(super) end: Moment,
    pub(super) generation: Generation,
    pub(super) checksum: u64,
}

impl CopyName {
    pub(super) fn key(&self) -> String {
        let Moment { time_ms, lsn } = self.end;
        format!(
            "{}complete/{time_ms}-{lsn}-{:016x}",
            self.generation.0, self.checksum
        )
    }

    pub(super) fn parse(key: &str) -> Option<CopyName> {
        let generation = Generation::of(key)?;
        let name = key.strip_prefix(&generation.0)?.strip_prefix("complete/")?;
        let [time_ms, lsn, checksum] = Vec::from_iter(name.split('-'))[..] else {
            return None;
        };
        let end = Moment {
            time_ms: time_ms.parse().ok()?,
            lsn: lsn.parse().ok()?,
        };
        Some(CopyName {
            end,
            generation,
            checksum: u64::from_str_radix(checksum, 16).ok()?,
        })
    }
}

/// The checksum at the end of the key of a manifest or a list.
pub(super) fn checksum_in(key: &str) -> Option<u64> {
    u64::from_str_radix(key.rsplit_once('-')?.1, 16).ok()
}

/// One part of a shared result file. The snapshot has the checksum of the whole file.
pub(super) struct ResultPart {
    pub(super) key: String,
    pub(super) offset: u64,
    pub(super) bytes: u32,
}

pub(super) fn result_parts(file: &ListedFile) -> impl Iterator<Item = ResultPart> {
    cut(0, file.bytes).map(|(offset, bytes)| ResultPart {
        key: format!("{RESULTS}{}.{offset}", file.id),
        offset,
        bytes,
    })
}

/// The name of the result file to which a key belongs.
pub(super) fn result_name(key: &str) -> Option<&str> {
    let (name, _) = key.strip_prefix(RESULTS)?.rsplit_once('.')?;
    FileId::parse(name).map(|_| name)
}

/// The offset and the length of each part of a range.
pub(super) fn cut(from: u64, to: u64) -> impl Iterator<Item = (u64, u32)> {
    (from..to).step_by(PART_BYTES as usize).map(move |offset| {
        let left = u32::try_from(to - offset).unwrap_or(u32::MAX);
        (offset, left.min(PART_BYTES))
    })
}

pub(super) fn checksum(contents: &[u8]) -> u64 {
    let mut checksum = Checksum::new();
    checksum.update(contents);
    checksum.digest()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A later walctl must restore the copies of this one.
    #[test]
    fn the_keys_and_the_manifest_keep_their_format() {
        let generation = Generation::new(NodeId([0xab; 16]));
        let part = Part::of(4096, b"log");
        let manifest = Manifest {
            start: Moment::default(),
            end: Moment { time_ms: 7, lsn: 9 },
            control: encode_control(Control::default()),
            files: vec![File {
                name: "00000000000000000000.wal".to_owned(),
                bytes: 8192,
                parts: vec![part],
            }],
        };
        let text = String::from_utf8(manifest.encode()).unwrap();
        assert_eq!(
            text.replace(&manifest.control, "C"),
            format!(
                r#"{{"start":{{"time_ms":0,"lsn":0}},"end":{{"time_ms":7,"lsn":9}},"control":"C","files":[{{"name":"00000000000000000000.wal","bytes":8192,"parts":[{{"offset":4096,"bytes":3,"checksum":{}}}]}}]}}"#,
                part.checksum
            )
        );
        let decoded = Manifest::decode(text.as_bytes()).unwrap();
        assert_eq!(decoded.control(), Some(Control::default()));
        for (valid, invalid) in [("00000000000000000000.wal", "../control"), ("8192", "4098")] {
            assert!(Manifest::decode(text.replace(valid, invalid).as_bytes()).is_none());
        }

        let name = CopyName {
            end: manifest.end,
            generation: generation.clone(),
            checksum: 255,
        };
        let prefix = format!("gen-{}", "ab".repeat(16));
        assert_eq!(name.key(), format!("{prefix}/complete/7-9-00000000000000ff"));
        assert_eq!(CopyName::parse(&name.key()), Some(name));
        assert_eq!(
            part.key(&generation, "f"),
            format!("{prefix}/parts/f.4096.{:016x}", part.checksum)
        );
        assert_eq!(
            Vec::from_iter(cut(1, (16 << 20) + 3)),
            [(1, 16 << 20), ((16 << 20) + 1, 2)]
        );
    }
}
