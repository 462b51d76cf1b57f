//! Stores the arguments of the commands that a transaction queues.

use super::Args;
use super::args::Range;

/// A list of commands in one buffer. The overhead is 8 bytes per argument and 4 per command.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct ArgsQueue {
    buffer: Vec<u8>,
    ranges: Vec<Range>,
    /// For each command, its end index in `ranges`.
    ends: Vec<u32>,
}

/// The queue's bytes or arguments would overflow a 32-bit offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueFull;

impl ArgsQueue {
    /// Appends a copy of a command.
    ///
    /// # Errors
    /// The queue would reach 4 GiB. It is left unchanged.
    pub fn push(&mut self, args: Args<'_>) -> Result<(), QueueFull> {
        let bytes = args.iter().map(<[u8]>::len).sum::<usize>();
        let offset = |bytes: usize| u32::try_from(bytes).map_err(|_| QueueFull);
        offset(self.buffer.len().saturating_add(bytes))?;
        let end = offset(self.ranges.len().saturating_add(args.len()))?;
        for argument in args.iter() {
            let start = offset(self.buffer.len())?;
            self.buffer.extend_from_slice(argument);
            let end = offset(self.buffer.len())?;
            self.ranges.push(Range { start, end });
        }
        self.ends.push(end);
        Ok(())
    }

    /// The number of commands.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The arguments of command `index`, or `None` if it is out of bounds.
    pub fn get(&self, index: usize) -> Option<Args<'_>> {
        let end = *self.ends.get(index)?;
        let start = match index.checked_sub(1) {
            Some(before) => *self.ends.get(before)?,
            None => 0,
        };
        let ranges = self
            .ranges
            .get(usize::try_from(start).ok()?..usize::try_from(end).ok()?)?;
        Some(Args::positions(&self.buffer, ranges))
    }

    /// All commands in insertion order.
    pub fn iter(&self) -> impl Iterator<Item = Args<'_>> {
        (0..self.len()).filter_map(|index| self.get(index))
    }

    /// Bytes on the heap.
    pub fn held_bytes(&self) -> usize {
        self.buffer.capacity()
            + self.ranges.capacity() * size_of::<Range>()
            + self.ends.capacity() * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_the_queued_commands() {
        let mut queue = ArgsQueue::default();
        let commands: [&[&[u8]]; 4] = [&[b"SET", b"k", b""], &[b"PING"], &[], &[b"\x00\xff\r\n", b"x"]];
        for command in commands {
            queue.push(Args::from(command)).expect("there is room");
        }
        assert_eq!(queue.len(), commands.len());
        let queued: Vec<Vec<&[u8]>> = queue.iter().map(|args| args.iter().collect()).collect();
        assert_eq!(queued, commands);
        assert!(queue.get(4).is_none());
        assert!(queue.held_bytes() >= 13);
    }
}
