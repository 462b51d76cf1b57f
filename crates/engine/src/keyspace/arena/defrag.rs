//! Selects sparse pages for defragmentation and tracks the progress. `Entries` moves the cells.

use super::{Arena, Class, Handle};

/// The number of pages per size class that one search examines.
const PAGES_SAMPLED: usize = 16;

/// The progress of emptying one page.
#[derive(Debug)]
pub(in crate::keyspace) struct Defrag {
    page: usize,
    next: usize,
    end: usize,
}

impl Arena {
    /// The page with the most free bytes among a rotating sample of each size class.
    ///
    /// The page's entries must fit into existing free cells, or into new pages of half its size. Otherwise
    /// defragmentation would gain nothing and never finish.
    fn sparsest(&mut self) -> Option<usize> {
        self.search_offset = self.search_offset.wrapping_add(PAGES_SAMPLED);
        let mut best = None;
        for (number, class) in self.classes.iter().enumerate() {
            let Class {
                open, cells, live, ..
            } = class;
            for step in 0..open.len().min(PAGES_SAMPLED) {
                let candidate = open[(self.search_offset.wrapping_add(step)) % open.len()] as usize;
                let page = &self.pages[candidate];
                let page_live = usize::from(page.live);
                let page_free = page.capacity() - page_live;
                let free_elsewhere = (cells - live).saturating_sub(page_free);
                let new_page = self.new_page_cells(number, page.cell_bytes);
                let gains = page_live <= free_elsewhere
                    || page_live.next_multiple_of(new_page) <= page.capacity() / 2;
                let gain = page_free * page.cell_bytes;
                if gains && page_free >= page_live && best.is_none_or(|(most, _)| gain > most) {
                    best = Some((gain, candidate));
                }
            }
        }
        best.map(|(_, number)| number)
    }

    /// Selects a sparse page and stops allocating from it. The arena releases the page when its last cell is freed.
    pub(in crate::keyspace) fn begin_defrag(&mut self) -> Option<Defrag> {
        let number = self.sparsest()?;
        self.close(number);
        let page = &mut self.pages[number];
        page.draining = true;
        Some(Defrag {
            page: number,
            next: 0,
            end: usize::from(page.fresh),
        })
    }

    /// The next cell of the page, used or free. Returns `None` when the page is done.
    pub(in crate::keyspace) fn next_to_move(&self, defrag: &mut Defrag) -> Option<Handle> {
        // Deletions may have released the page meanwhile, and a new page may have reused its number.
        if defrag.next == defrag.end || !self.pages[defrag.page].draining {
            return None;
        }
        defrag.next += 1;
        Some(Handle::new(defrag.page, defrag.next - 1))
    }

    /// Releases one spare page. Returns false if no class has one.
    pub(in crate::keyspace) fn release_spare(&mut self) -> bool {
        let spare = self.classes.iter_mut().find_map(|class| class.spare.take());
        if let Some(number) = spare {
            self.release(number as usize);
        }
        spare.is_some()
    }
}
