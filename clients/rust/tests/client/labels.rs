//! Names, notes and sliding records, against the shared vectors and in `MemoryStore`.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use idem_client::internal::{Note, derived_name, traced_label};
use idem_client::{BeginOptions, MemoryStore, Store};
use serde_json::Value;

use crate::retries::vectors;

const HOUR_MS: u64 = 3_600_000;
const WEEK_MS: u64 = 7 * 24 * HOUR_MS;

#[test]
fn names_and_notes_equal_the_vectors() {
    for vector in vectors::<Vec<Value>>("/labels/derived_names") {
        assert_eq!(
            derived_name(vector["full"].as_str().unwrap().to_owned()),
            vector["stored"]
        );
    }
    for vector in vectors::<Vec<Value>>("/labels/notes") {
        let [stored, text, trace_id] =
            ["stored", "note", "trace_id"].map(|field| vector[field].as_str().unwrap());
        let parsed = Note::parse(stored.as_bytes());
        assert_eq!([parsed.text, parsed.trace_id], [text, trace_id]);
        let label = traced_label("n", Some(trace_id).filter(|id| !id.is_empty()), text).unwrap();
        assert_eq!(label.note(), stored.as_bytes());
    }
    assert_eq!(Note::parse(b"order \xff").text, "order \u{fffd}");
}

#[test]
fn only_the_trace_id_is_left_out_of_a_long_label() {
    let trace_id = "a".repeat(32);
    for (text_bytes, note_bytes) in [(216, Some(255)), (217, Some(217)), (255, Some(255)), (256, None)] {
        let label = traced_label("n", Some(&trace_id), &"t".repeat(text_bytes));
        assert_eq!(label.ok().map(|label| label.note().len()), note_bytes);
    }
}

#[tokio::test]
async fn only_a_retry_with_the_same_fingerprint_postpones_a_sliding_record() {
    let now_ms = Arc::new(AtomicU64::new(0));
    let clock = Arc::clone(&now_ms);
    let store = MemoryStore::with_clock(move || clock.load(SeqCst));
    let mut options = BeginOptions::from(Some(Duration::from_secs(1)));
    (options.keep, options.sliding) = (true, true);
    for (at_ms, fingerprint, deadline_ms) in [
        (0, b"a", WEEK_MS + HOUR_MS),
        (HOUR_MS, b"a", WEEK_MS + HOUR_MS),
        (WEEK_MS, b"b", WEEK_MS + HOUR_MS),
        (WEEK_MS, b"a", 2 * WEEK_MS + HOUR_MS),
    ] {
        now_ms.store(at_ms, SeqCst);
        let begun = store.begin(b"k", fingerprint, b"o", Duration::from_secs(60), options);
        drop(begun.await.unwrap());
        assert_eq!(store.record(b"k").unwrap().deadline_ms, deadline_ms, "at {at_ms}");
    }
    now_ms.store(2 * WEEK_MS + HOUR_MS, SeqCst);
    assert_eq!(store.record(b"k"), None);
}
