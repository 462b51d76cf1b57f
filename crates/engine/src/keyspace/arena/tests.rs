//! Tests of size classes, cell contents and memory accounting.

use std::collections::HashMap;

use super::*;

/// Classes ascend with the size, and each cell fits its size with little waste.
#[test]
fn classes_fit_closely() {
    let mut before = (0, 0);
    for bytes in 1..=CELL_BYTES_MAX {
        let (class, cell) = class_of(bytes);
        assert!(
            cell >= bytes && cell.is_multiple_of(STEP),
            "{bytes} bytes in a cell of {cell}"
        );
        assert!(
            cell - bytes < STEP.max(bytes / STEPS_PER_DOUBLING),
            "{bytes}: {cell}"
        );
        assert!(before == (class, cell) || (before.0 < class && before.1 < cell));
        assert_eq!(class_of(cell), (class, cell));
        before = (class, cell);
    }
    assert!(before.0 < 200, "{} classes", before.0);
}

#[test]
fn cells_keep_their_contents_and_free_their_memory() {
    let mut arena = Arena::default();
    let mut live: HashMap<u32, (Handle, usize)> = HashMap::new();
    let mut state = 1_u64;
    let mut random = |below: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(state >> 33).unwrap() % below
    };
    for step in 0..60_000_u32 {
        // Grows for a while, then shrinks.
        if random(100) < if step < 30_000 { 70 } else { 30 } {
            let bytes = match random(50) {
                0 => random(200_000) + 9,
                1..10 => random(5000) + 9,
                _ => random(300) + 9,
            };
            let handle = arena.add(bytes);
            let cell = arena.get_mut(handle);
            assert!(cell.len() >= bytes);
            cell.fill(step.to_le_bytes()[0]);
            cell[..4].copy_from_slice(&step.to_ne_bytes());
            live.insert(step, (handle, bytes));
        } else if let Some(key) = live.keys().copied().nth(random(live.len().max(1))) {
            let (handle, bytes) = live.remove(&key).unwrap();
            let cell = arena.get(handle);
            assert_eq!(cell[..4], key.to_ne_bytes());
            assert!(cell[4..bytes].iter().all(|byte| *byte == key.to_le_bytes()[0]));
            arena.remove(handle);
        }
    }
    let stored: usize = live.values().map(|(_, bytes)| *bytes).sum();
    assert!(arena.used_bytes() >= stored);
    for (handle, _) in live.values() {
        arena.remove(*handle);
    }
    assert_eq!((arena.used_bytes, arena.held_bytes), (0, 0));
    assert_eq!(arena.vacant.len(), arena.pages.len());
}

#[test]
fn a_growing_arena_has_little_overhead() {
    for (bytes, count) in [(152, 200_000), (40, 50_000), (3000, 20_000), (60_000, 500)] {
        let mut arena = Arena::default();
        (0..count).for_each(|_| _ = arena.add(bytes));
        let stored = bytes * count;
        let held = arena.held_bytes();
        assert!(held < stored + stored / 8 + 20_000, "{held} for {stored}");
        assert!(arena.used_bytes() <= held);
    }
}

#[test]
fn an_entry_at_a_page_boundary_reuses_the_spare_page() {
    let mut arena = Arena::default();
    while arena.pages.len() < 20 || !arena.classes.last().is_some_and(|class| class.open.is_empty()) {
        arena.add(100);
    }
    let first = arena.add(100);
    let held = arena.held_bytes();
    arena.remove(first);
    assert_eq!(arena.held_bytes(), held);
    let again = arena.add(100);
    assert_eq!((again, arena.held_bytes()), (first, held));
}

#[test]
fn is_at_capacity_follows_the_page_count() {
    let mut arena = Arena::default();
    let large = CELL_BYTES_MAX + 1;
    let mut handles: Vec<Handle> = (1..PAGES_MAX).map(|_| arena.add(large)).collect();
    assert!(!arena.is_at_capacity());
    handles.push(arena.add(large));
    assert!(arena.is_at_capacity());
    arena.remove(handles[17]);
    assert!(!arena.is_at_capacity());
}

impl Arena {
    /// Asserts that exactly these handles are in use and that the counters match.
    pub(in crate::keyspace) fn check(&self, handles: &std::collections::HashSet<Handle>) {
        let of_class = |class: usize| move |page: &&Page| !page.cells.is_empty() && page.class == class;
        for (class, counted) in self.classes.iter().enumerate() {
            let live: usize = self
                .pages
                .iter()
                .filter(of_class(class))
                .map(|page| usize::from(page.live))
                .sum();
            assert_eq!(live, counted.live, "class {class}");
            let cells: usize = self
                .pages
                .iter()
                .filter(of_class(class))
                .map(Page::capacity)
                .sum();
            assert_eq!(cells, counted.cells, "class {class}");
            let open = self
                .pages
                .iter()
                .filter(of_class(class))
                .filter(|page| !page.is_full() && page.live > 0 && !page.draining)
                .count();
            assert_eq!(open, counted.open.len(), "class {class}");
        }
        let pages = || self.pages.iter().filter(|page| !page.cells.is_empty());
        assert_eq!(
            pages().map(|page| usize::from(page.live)).sum::<usize>(),
            handles.len()
        );
        assert_eq!(
            pages()
                .map(|page| allocated_size(page.cells.len()))
                .sum::<usize>(),
            self.held_bytes
        );
        let used = handles.iter().map(|handle| match &self.pages[handle.page()] {
            page if page.class == SINGLE => allocated_size(page.cell_bytes),
            page => page.cell_bytes,
        });
        assert_eq!(used.sum::<usize>(), self.used_bytes);
    }
}
