//! Reads the results that a replay offers, from the newest to the oldest. Memory holds one block or one record at a time.

use std::ops::Range;

use idem_cli::text::Escaped;
use idem_protocol::results::{ListedFile, Place, Select, Stored, Value};
use idem_protocol::wal::{RawRecord, segment_name};
use idem_protocol::{Deadline, Lsn, UnixMs};
use idem_results::{Fault, ResultFile};
use idem_wal::storage::durable::read_exact_or_end;
use idem_wal::storage::{Dir, Storage};

use super::replay::Replay;
use crate::read::log::{Entry, Gap, Log, Part};
use crate::read::source::Source;
use crate::terminal::exit::{Context, Error, Result};

/// A result without its bytes.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub(super) db: u8,
    pub(super) key: &'a [u8],
    pub(super) place: Place,
    pub(super) deadline: Deadline,
}

/// Takes an item with its packed record.
type Visit<'a> = &'a mut dyn FnMut(Item<'_>, Vec<u8>) -> Result<()>;

impl<'a> Item<'a> {
    fn logged(part: &Part<'a>, position: Lsn, time: UnixMs) -> Option<Item<'a>> {
        let (key, deadline, _) = part.item()?;
        let place = Place::new(position.get(), time, deadline);
        Some(Item {
            db: part.db,
            key,
            place,
            deadline,
        })
    }

    fn all_of(entry: &Entry<'a>) -> impl Iterator<Item = Item<'a>> {
        entry
            .parts()
            .filter_map(|part| Item::logged(&part, part.position(&entry.raw), entry.raw.time))
    }

    fn stored(stored: &'a Stored) -> Item<'a> {
        Item {
            db: stored.db,
            key: &stored.key,
            place: stored.place,
            deadline: stored.deadline,
        }
    }
}

/// Visits the readable items in no particular order. It reads only the keys of the result files, so a preview is quick.
pub(super) fn each_key(replay: &Replay, visit: &mut dyn FnMut(Item<'_>)) -> Result<()> {
    for range in logged_ranges(replay)? {
        let gaps = each_entry(&replay.source, range, &mut |entry| {
            Item::all_of(entry).for_each(&mut *visit)
        })?;
        check_known(replay, &gaps)?;
    }
    for listed in replay.files() {
        let class = listed.id.class;
        let read = ResultFile::open(&replay.source, &listed).and_then(|mut file| {
            file.each_key(|entry| {
                let place = Place {
                    position: entry.position,
                    class,
                };
                visit(Item {
                    db: entry.db,
                    key: entry.key,
                    place,
                    deadline: entry.deadline,
                });
            })
        });
        if read.is_err() {
            // The merge reports the damage. It takes the items from the log if it can.
            for range in by_segment(&replay.source, span(&listed))? {
                each_entry(&replay.source, range, &mut |entry| {
                    Item::all_of(entry)
                        .filter(|item| is_in(&listed, item))
                        .for_each(&mut *visit);
                })?;
            }
        }
    }
    Ok(())
}

/// Visits the wanted items with their records. Returns what was wanted and is unreadable.
pub(super) fn each_result(
    replay: &Replay,
    is_wanted: &dyn Fn(Item<'_>) -> bool,
    visit: Visit<'_>,
) -> Result<Vec<String>> {
    for range in logged_ranges(replay)? {
        let scan = read_segment(&replay.source, range, &|_| true, is_wanted, visit)?;
        check_known(replay, &scan.gaps)?;
    }
    let mut unreadable = Vec::new();
    for listed in replay.files() {
        let lost = read_file(&replay.source, &listed, is_wanted, visit)?;
        if !lost.is_empty() && !read_span(&replay.source, &listed, is_wanted, visit)? {
            unreadable.extend(lost);
        }
    }
    Ok(unreadable)
}

/// The report lists the gaps that the replay has met. Any other gap in a later read would lose records unnoticed.
fn check_known(replay: &Replay, gaps: &[Gap]) -> Result<()> {
    let is_known = |gap: &&Gap| {
        let first = gap.from.max(replay.state.base);
        replay.gaps.iter().any(|known| known.contains(&first))
    };
    match gaps.iter().find(|gap| !is_known(gap)) {
        Some(gap) => Err(Error::failed(format!(
            "{}: {gap}, although an earlier read succeeded; check the disk, and run the command again",
            replay.source.path().display()
        ))),
        None => Ok(()),
    }
}

fn logged_ranges(replay: &Replay) -> Result<Vec<SegmentRange>> {
    let mut ranges = by_segment(&replay.source, replay.state.base..replay.state.lsn)?;
    ranges.retain(|range| replay.may_offer(range.lsns.start.get()..range.lsns.end.get()));
    Ok(ranges)
}

/// Some records of one segment.
struct SegmentRange {
    segment: Lsn,
    lsns: Range<Lsn>,
}

/// Splits `lsns` at the segments that the source has, the newest first.
fn by_segment(source: &Source, lsns: Range<Lsn>) -> Result<Vec<SegmentRange>> {
    let mut ranges = Vec::new();
    let mut end = lsns.end;
    for segment in source.segments()?.into_iter().rev() {
        let start = segment.max(lsns.start);
        if start < end {
            ranges.push(SegmentRange {
                segment,
                lsns: start..end,
            });
            end = start;
        }
    }
    Ok(ranges)
}

/// Visits the records that end within `range`, and returns its gaps. A file's first position can lie inside a transaction.
fn each_entry(source: &Source, range: SegmentRange, visit: &mut dyn FnMut(&Entry<'_>)) -> Result<Vec<Gap>> {
    let mut log = Log::open(source, range.segment..range.lsns.end)?.salvage(true);
    let mut gaps = Vec::new();
    while let Some(next) = log.next_record()? {
        match next {
            Ok(entry) if entry.raw.end() > range.lsns.start => visit(&entry),
            Err(gap) if gap.loses_records() && gap.to.is_none_or(|to| to > range.lsns.start) => {
                gaps.push(gap)
            }
            Ok(_) | Err(_) => {}
        }
    }
    Ok(gaps)
}

/// What one read of a segment has found.
struct Scan {
    /// The selected items, whether wanted or not.
    items: u64,
    gaps: Vec<Gap>,
}

/// Counts the selected items, and visits those of them that are wanted.
///
/// A log can only be read forwards, so this finds the wanted records first, and then reads each one by its offset.
fn read_segment(
    source: &Source,
    range: SegmentRange,
    is_selected: &dyn Fn(&Item<'_>) -> bool,
    is_wanted: &dyn Fn(Item<'_>) -> bool,
    visit: Visit<'_>,
) -> Result<Scan> {
    let name = segment_name(range.segment);
    let is_visited = |item: Item<'_>| is_selected(&item) && is_wanted(item);
    let mut items = 0;
    let mut locations = Vec::new();
    let gaps = each_entry(source, range, &mut |entry| {
        items += Item::all_of(entry).filter(is_selected).count() as u64;
        if Item::all_of(entry).any(is_visited) {
            locations.push((entry.offset, entry.raw.bytes.len()));
        }
    })?;
    let scan = Scan { items, gaps };
    if locations.is_empty() {
        return Ok(scan);
    }
    let path = source.describe(Dir::Wal, &name);
    let file = source.open(Dir::Wal, &name).context(&path)?;
    let has_changed = || {
        Error::failed(format!(
            "{path} has changed between two reads; check the disk, and run the command again"
        ))
    };
    let mut bytes = Vec::new();
    for (offset, length) in locations.into_iter().rev() {
        bytes.resize(length, 0);
        read_exact_or_end(&file, offset, &mut bytes).context(&path)?;
        let raw = RawRecord::parse(&bytes).map_err(|_| has_changed())?;
        let record = raw.decode().map_err(|_| has_changed())?;
        for part in Part::all_of(raw.db, record) {
            let item = Item::logged(&part, part.position(&raw), raw.time).filter(|item| is_visited(*item));
            if let (Some(item), Some((_, _, record))) = (item, part.item()) {
                let mut packed = Vec::new();
                record.encode(&mut packed);
                visit(item, packed)?;
            }
        }
    }
    Ok(scan)
}

/// Returns what was wanted and is unreadable.
fn read_file(
    source: &Source,
    listed: &ListedFile,
    is_wanted: &dyn Fn(Item<'_>) -> bool,
    visit: Visit<'_>,
) -> Result<Vec<String>> {
    let path = source.describe(Dir::Results, &listed.id.name());
    let unknown_keys = format!(
        "{path} is missing or damaged; up to {} keys are unknown",
        listed.items
    );
    let mut faults = Vec::new();
    let mut lost = Vec::new();
    let mut visit_block = |items: Vec<Stored>| -> Result<()> {
        for mut stored in items.into_iter().rev() {
            let value = std::mem::replace(&mut stored.value, Value::Lost);
            let item = Item::stored(&stored);
            match value {
                _ if !is_wanted(item) => {}
                Value::Bytes(packed) => visit(item, packed)?,
                Value::Lost | Value::Skipped(_) => {
                    lost.push(format!(
                        "{path}: the result of the key {} in database {}",
                        Escaped(item.key),
                        item.db
                    ));
                }
            }
        }
        Ok(())
    };

    let mut unread_blocks = Vec::new();
    match ResultFile::open(source, listed) {
        Ok(mut file) => {
            for block in (0..listed.blocks).rev() {
                match file.read_block(block, &Select::All, &mut faults) {
                    Some(items) => visit_block(items)?,
                    None => unread_blocks.push(block),
                }
            }
        }
        Err(fault) => {
            faults.push(fault);
            unread_blocks.extend(0..listed.blocks);
        }
    }
    // The items replace a damaged block of keys, but the reader finds them only from the start of the file.
    if let Some(last) = unread_blocks.iter().max().copied()
        && let Ok(mut file) = ResultFile::open(source, listed)
    {
        for block in 0..=last {
            let items = file.read_block(block, &Select::All, &mut faults);
            if let (Some(items), Some(index)) =
                (items, unread_blocks.iter().position(|unread| *unread == block))
            {
                unread_blocks.swap_remove(index);
                visit_block(items)?;
            }
        }
    }

    if let Some(fault) = faults.iter().find(|fault| matches!(fault, Fault::Transient(_))) {
        return Err(Error::failed(fault.to_string()));
    }
    if !unread_blocks.is_empty() {
        lost.push(unknown_keys);
    }
    Ok(lost)
}

/// Visits the wanted items of a damaged file in the log. Returns whether the log has all items of that file.
fn read_span(
    source: &Source,
    listed: &ListedFile,
    is_wanted: &dyn Fn(Item<'_>) -> bool,
    visit: Visit<'_>,
) -> Result<bool> {
    let mut found = 0;
    for range in by_segment(source, span(listed))? {
        found += read_segment(source, range, &|item| is_in(listed, item), is_wanted, visit)?.items;
    }
    Ok(found == listed.items)
}

fn span(listed: &ListedFile) -> Range<Lsn> {
    Lsn::new(listed.first)..listed.id.seal
}

fn is_in(listed: &ListedFile, item: &Item<'_>) -> bool {
    item.place.class == listed.id.class && listed.spans(item.place.position)
}
