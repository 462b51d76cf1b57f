//! The examples of `docs/guides/rust.md`. `packaging/check/first-call` runs the first call, and the conformance suite the workers.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use idem_client::{IdempotentExecutor, MemoryStore, RedisStore};

type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[tokio::test]
async fn the_clock_of_a_test_ends_a_hold() {
    let now_ms = Arc::new(AtomicU64::new(1_750_000_000_000));
    let clock = Arc::clone(&now_ms);
    let store = MemoryStore::with_clock(move || clock.load(SeqCst));
    let once = IdempotentExecutor::builder(store.clone(), "shop:")
        .build()
        .unwrap();
    let fail = async || {
        let result = once
            .call("17", None)
            .run_once(async || Err::<(), _>("timeout"))
            .await;
        result.unwrap_err().kind()
    };
    assert_eq!([fail().await, fail().await], ["work", "pending"]);
    now_ms.fetch_add(60_000, SeqCst);
    assert_eq!(fail().await, "abandoned");
    store.clear();
    assert_eq!(fail().await, "work");
}

#[test]
#[rustfmt::skip]
fn the_cluster_accepts_its_options() -> Fallible<()> {
    let (ca_pem, password) = (Vec::new(), "secret");
    use idem_client::redis::{Client, TlsCertificates};

    let certificates = TlsCertificates { root_cert: Some(ca_pem), client_tls: None };
    let node = |host: &str| {
        let url = format!("rediss://payments:{password}@{host}:6380");
        Client::build_with_tls(url, certificates.clone()).map(|client| client.get_connection_info().clone())
    };
    let cluster = RedisStore::open_cluster("payments", [node("a")?, node("b")?, node("c")?])?;
    drop(cluster);
    Ok(())
}

/// The example needs only to compile, because `sweep.rs` and the conformance suite run sweeps.
#[rustfmt::skip]
#[expect(dead_code)]
mod sweep {
    use idem_client::{AbandonedOperation, Error, IdempotentExecutor, RedisStore, Resolution, SweepOutcome};

    mod outbox {
        pub(super) async fn load(key: &[u8]) -> Vec<u8> { key.to_vec() }
        pub(super) fn enqueue(_: &[u8]) {}
    }

    async fn search(_: AbandonedOperation, _: &[u8]) -> Result<Resolution<String>, Error> {
        Ok(Resolution::Unknown)
    }

    async fn sweep(once: &IdempotentExecutor<RedisStore>) -> Result<(), Error> {
        let mut sweep = once.sweep("sms", async |abandoned| {
            let sms = outbox::load(&abandoned.key).await;
            search(abandoned, &sms).await
        });
        while let Some(report) = sweep.next().await? {
            match report.outcome {
                SweepOutcome::Completed(_) => {}
                SweepOutcome::RunAgain => outbox::enqueue(&report.key),
                _ => eprintln!("still unknown: {report:?}"),
            }
        }
        Ok(())
    }

    fn can_be_spawned(once: IdempotentExecutor<RedisStore>) {
        tokio::spawn(async move { sweep(&once).await });
    }
}

#[test]
fn the_guide_has_these_examples() {
    let without_spaces = |text: &str| String::from_iter(text.split_whitespace());
    let http_doctest = include_str!("../../../rust-http/src/lib.rs").replace("//!", "");
    let workers =
        include_str!("../../../../testsuite/conformance/apps/rust/first.rs").replace(".scaled()", "");
    let tested = without_spaces(&[include_str!("guide.rs"), &http_doctest, &workers].concat());
    let guide = include_str!("../../../../docs/guides/rust.md");
    let examples = Vec::from_iter(guide.split("```rust\n").skip(2));
    assert_eq!(examples.len(), 7);
    for rest in examples {
        let (example, _) = rest.split_once("```").unwrap();
        assert!(tested.contains(&without_spaces(example)), "{example}");
    }
}
