//! A size-class allocator for entries: pages of equally sized cells.
//!
//! # Vocabulary
//!
//! * **cell**: space for one entry. Sizes grow in steps of 8 up to 512 bytes, then in 16 steps per doubling.
//! * **page**: one allocation of at most 256 KiB with cells of one size. An entry above [`CELL_BYTES_MAX`] gets a page
//!   of its own.
//! * **handle**: a 32-bit reference to a cell. Short references and the lack of allocator headers save a fifth of the
//!   memory of a million entries.
//! * **open page**: a page with a free cell.
//!
//! # Invariants
//!
//! 1. A handle is valid until it is freed. The arena never moves a cell by itself.
//! 2. The arena does not touch cells that were never used, so resident memory grows with the stored data.
//! 3. The arena releases empty pages, but keeps one spare per size class in use. Adding and removing one entry
//!    therefore does not allocate a page each time.
//! 4. Pages start small and grow with their size class. A new page adds at most about a sixteenth to a large class.
//!
//! # Fragmentation
//!
//! A shift in entry sizes leaves sparse pages. [`Arena::begin_defrag`] selects one, and the caller moves its cells.
//! Fragmentation is the difference between [`Arena::held_bytes`] and [`Arena::used_bytes`].

mod defrag;

use std::mem::size_of;

pub(super) use self::defrag::Defrag;

use super::memory::allocated_size;

/// Larger entries have a page of their own.
pub(super) const CELL_BYTES_MAX: usize = 64 << 10;
/// Sizes up to this go in steps of [`STEP`].
const FINE_BYTES_MAX: usize = 512;
const STEP: usize = 8;
/// Size classes per doubling above [`FINE_BYTES_MAX`].
const STEPS_PER_DOUBLING: usize = 16;
const PAGE_BYTES_MAX: usize = 256 << 10;
const PAGE_BYTES_MIN: usize = 1 << 10;
/// Pages have only five sizes (1, 4, 16, 64 and 256 KiB), because the system allocator caches memory for each size.
const PAGE_GROWTH: usize = 4;
/// The bits of a handle that index the cell within its page.
const CELL_BITS: u32 = 12;
const CELLS_MAX: usize = 1 << CELL_BITS;
/// The arena reports that it is at capacity at this many pages. The remaining page numbers let the current command
/// finish.
const PAGES_MAX: usize = if cfg!(test) {
    1000
} else {
    (1 << (u32::BITS - CELL_BITS)) - (1 << 15)
};
/// The minimum number of cells in a page of the largest size.
const CELLS_MIN: usize = 4;
const NO_CELL: u16 = u16::MAX;
const NOT_OPEN: u32 = u32::MAX;
/// The class of pages with one entry of any size.
const SINGLE: usize = usize::MAX;

/// A reference to a cell: page number and cell index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Handle(u32);

impl Handle {
    fn new(page: usize, cell: usize) -> Self {
        let page = u32::try_from(page)
            .ok()
            .filter(|page| *page < 1 << (u32::BITS - CELL_BITS))
            .expect("the node rejects writes before the page numbers run out");
        let cell = u32::try_from(cell).expect("a page has at most 4096 cells");
        Self(page << CELL_BITS | cell)
    }

    fn page(self) -> usize {
        (self.0 >> CELL_BITS) as usize
    }

    fn cell(self) -> usize {
        self.0 as usize % CELLS_MAX
    }

    pub(super) fn to_bits(self) -> u32 {
        self.0
    }

    pub(super) fn from_bits(bits: u32) -> Self {
        Self(bits)
    }
}

#[derive(Debug)]
struct Page {
    cells: Box<[u8]>,
    cell_bytes: usize,
    class: usize,
    /// Cells in use.
    live: u16,
    /// Cells from here on were never used.
    fresh: u16,
    /// The head of the free list. Each free cell stores the index of the next in its first two bytes.
    free: u16,
    /// The page's index in `Class::open`.
    open_at: u32,
    /// The page is being defragmented and accepts no new entries.
    draining: bool,
}

impl Page {
    fn capacity(&self) -> usize {
        self.cells.len() / self.cell_bytes
    }

    fn cell(&self, cell: usize) -> &[u8] {
        let at = cell * self.cell_bytes;
        &self.cells[at..at + self.cell_bytes]
    }

    fn cell_mut(&mut self, cell: usize) -> &mut [u8] {
        let at = cell * self.cell_bytes;
        &mut self.cells[at..at + self.cell_bytes]
    }

    /// Allocates a cell. The page must not be full.
    fn take(&mut self) -> usize {
        self.live += 1;
        if self.free == NO_CELL {
            self.fresh += 1;
            return usize::from(self.fresh - 1);
        }
        let cell = usize::from(self.free);
        let next = self.cell(cell).first_chunk().expect("a cell has 8 bytes or more");
        self.free = u16::from_ne_bytes(*next);
        cell
    }

    fn free_cell(&mut self, cell: usize) {
        let next = self.free.to_ne_bytes();
        self.cell_mut(cell)[..2].copy_from_slice(&next);
        self.free = u16::try_from(cell).expect("a page has at most 4096 cells");
        self.live -= 1;
    }

    fn is_full(&self) -> bool {
        usize::from(self.live) == self.capacity()
    }
}

/// Cells of one size.
#[derive(Clone, Debug, Default)]
struct Class {
    /// The numbers of the partly used pages.
    open: Vec<u32>,
    /// An empty page that is reserved for the next entry.
    spare: Option<u32>,
    /// Cells in use.
    live: usize,
    /// Cells of all its pages.
    cells: usize,
}

/// All cells of a database.
#[derive(Debug, Default)]
pub(super) struct Arena {
    pages: Vec<Page>,
    /// The numbers of released pages, for reuse.
    vacant: Vec<u32>,
    classes: Vec<Class>,
    /// The offset at which the next search for a sparse page starts.
    search_offset: usize,
    used_bytes: usize,
    held_bytes: usize,
}

/// The class of a size, and the size of its cells.
fn class_of(bytes: usize) -> (usize, usize) {
    if bytes <= FINE_BYTES_MAX {
        let class = bytes.div_ceil(STEP).max(1);
        return (class, class * STEP);
    }
    // 2^doubling < bytes <= 2^(doubling + 1)
    let doubling = (bytes - 1).ilog2();
    let base = 1_usize << doubling;
    let step = base / STEPS_PER_DOUBLING;
    let steps = (bytes - base).div_ceil(step);
    let doublings = (doubling - FINE_BYTES_MAX.ilog2()) as usize;
    (
        FINE_BYTES_MAX / STEP + doublings * STEPS_PER_DOUBLING + steps,
        base + steps * step,
    )
}

impl Arena {
    /// Allocates a cell of at least `bytes` bytes, with arbitrary contents.
    pub(super) fn add(&mut self, bytes: usize) -> Handle {
        if bytes > CELL_BYTES_MAX {
            let page = self.add_page(SINGLE, bytes, 1);
            self.used_bytes += allocated_size(bytes);
            return Handle::new(page, self.pages[page].take());
        }
        let (class, cell_bytes) = class_of(bytes);
        if self.classes.len() <= class {
            self.classes.resize(class + 1, Class::default());
        }
        let Class { open, spare, .. } = &mut self.classes[class];
        let number = match open.last() {
            Some(number) => *number as usize,
            None => {
                let number = spare.take();
                let number =
                    number.map_or_else(|| self.new_page(class, cell_bytes), |number| number as usize);
                self.open(number);
                number
            }
        };
        self.used_bytes += cell_bytes;
        self.classes[class].live += 1;
        let page = &mut self.pages[number];
        let cell = page.take();
        if page.is_full() {
            self.close(number);
        }
        Handle::new(number, cell)
    }

    pub(super) fn remove(&mut self, handle: Handle) {
        let number = handle.page();
        let page = &mut self.pages[number];
        let class = page.class;
        let was_full = page.is_full();
        page.free_cell(handle.cell());
        let is_empty = page.live == 0;
        if class == SINGLE {
            self.used_bytes -= allocated_size(page.cell_bytes);
            self.release(number);
            return;
        }
        self.used_bytes -= page.cell_bytes;
        self.classes[class].live -= 1;
        if page.draining {
            if is_empty {
                page.draining = false;
                self.release(number);
            }
            return;
        }
        if is_empty && !was_full {
            self.close(number);
        }
        if is_empty {
            self.retire(number);
        } else if was_full {
            self.open(number);
        }
    }

    pub(super) fn get(&self, handle: Handle) -> &[u8] {
        self.pages[handle.page()].cell(handle.cell())
    }

    pub(super) fn get_mut(&mut self, handle: Handle) -> &mut [u8] {
        self.pages[handle.page()].cell_mut(handle.cell())
    }

    /// Whether the page numbers are nearly exhausted, at about a million pages.
    pub(super) fn is_at_capacity(&self) -> bool {
        self.pages.len() - self.vacant.len() >= PAGES_MAX
    }

    /// Bytes of the cells in use.
    pub(super) fn used_bytes(&self) -> usize {
        self.used_bytes + self.metadata_bytes()
    }

    /// Bytes of all pages.
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes + self.metadata_bytes()
    }

    /// Frees one page of an arena that is being dropped. Returns false if none was left.
    pub(super) fn discard_page(&mut self) -> bool {
        self.pages.pop().is_some()
    }

    fn metadata_bytes(&self) -> usize {
        self.pages.capacity() * size_of::<Page>()
            + self.vacant.capacity() * size_of::<u32>()
            + self.classes.capacity() * size_of::<Class>()
    }

    /// Keeps an empty page as the spare of its class. Releases the page if the class has a spare or is unused.
    fn retire(&mut self, number: usize) {
        let Class { spare, live, .. } = &mut self.classes[self.pages[number].class];
        if *live > 0 && spare.is_none() {
            *spare = Some(page_number(number));
            return;
        }
        let spare = if *live == 0 { spare.take() } else { None };
        self.release(number);
        if let Some(spare) = spare {
            self.release(spare as usize);
        }
    }

    fn new_page(&mut self, class: usize, cell_bytes: usize) -> usize {
        let cells = self.new_page_cells(class, cell_bytes);
        self.add_page(class, cell_bytes, cells)
    }

    /// How many cells the next page of a class gets.
    fn new_page_cells(&self, class: usize, cell_bytes: usize) -> usize {
        let sixteenth = self.classes[class].live * cell_bytes / 16;
        let mut page_bytes = PAGE_BYTES_MIN;
        while page_bytes < PAGE_BYTES_MAX && page_bytes * PAGE_GROWTH <= sixteenth {
            page_bytes *= PAGE_GROWTH;
        }
        let least = if page_bytes == PAGE_BYTES_MAX {
            CELLS_MIN
        } else {
            1
        };
        (page_bytes / cell_bytes).clamp(least, CELLS_MAX)
    }

    fn add_page(&mut self, class: usize, cell_bytes: usize, cells: usize) -> usize {
        // The system can provide zeroed memory without making it resident.
        let page = Page {
            cells: vec![0; cell_bytes * cells].into_boxed_slice(),
            cell_bytes,
            class,
            live: 0,
            fresh: 0,
            free: NO_CELL,
            open_at: NOT_OPEN,
            draining: false,
        };
        self.held_bytes += allocated_size(page.cells.len());
        if let Some(class) = self.classes.get_mut(class) {
            class.cells += cells;
        }
        match self.vacant.pop() {
            Some(number) => {
                self.pages[number as usize] = page;
                number as usize
            }
            None => {
                self.pages.push(page);
                self.pages.len() - 1
            }
        }
    }

    fn release(&mut self, number: usize) {
        let page = &mut self.pages[number];
        if let Some(class) = self.classes.get_mut(page.class) {
            class.cells -= page.cells.len() / page.cell_bytes;
        }
        let cells = std::mem::take(&mut page.cells);
        self.held_bytes -= allocated_size(cells.len());
        self.vacant.push(page_number(number));
    }

    fn open(&mut self, number: usize) {
        let page = &mut self.pages[number];
        let open = &mut self.classes[page.class].open;
        page.open_at = page_number(open.len());
        open.push(page_number(number));
    }

    fn close(&mut self, number: usize) {
        let page = &mut self.pages[number];
        let at = std::mem::replace(&mut page.open_at, NOT_OPEN);
        let open = &mut self.classes[page.class].open;
        open.swap_remove(at as usize);
        if let Some(moved) = open.get(at as usize) {
            self.pages[*moved as usize].open_at = at;
        }
    }
}

fn page_number(number: usize) -> u32 {
    u32::try_from(number).expect("a handle holds its page's number in 20 bits")
}

#[cfg(test)]
mod tests;
