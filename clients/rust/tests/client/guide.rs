//! The examples of `docs/guides/rust.md`. `packaging/check/first-call` runs the first one.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use idem_client::{IdempotentExecutor, MemoryStore, RedisStore, Resolution, WorkError, digest};

type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

struct Order {
    id: String,
    card: String,
    cents: u64,
    created_at: SystemTime,
}

#[derive(Debug, serde::Serialize, serde::Deserialize)]
enum Payment {
    Charged(u64),
    Declined,
}

mod bank {
    #[derive(Debug, thiserror::Error)]
    #[error("the bank has failed")]
    pub(super) enum Error {
        Declined,
        ConnectionRefused,
        Timeout,
    }

    pub(super) async fn charge(id: &str, _card: &str, _cents: u64) -> Result<u64, Error> {
        Err(match id {
            "declined" => Error::Declined,
            "refused" => Error::ConnectionRefused,
            _ => Error::Timeout,
        })
    }

    pub(super) async fn find_payment(_id: &[u8]) -> Result<Option<super::Payment>, Error> {
        Ok(Some(super::Payment::Charged(42)))
    }
}

/// Returns the payment, or the kind of its error.
#[rustfmt::skip]
async fn pay(store: MemoryStore, order: Order) -> Fallible<String> {
    let once = IdempotentExecutor::builder(store, "shop:charge:")
        .hold(Duration::from_secs(60))
        .retention(Duration::from_secs(7 * 86_400))
        .resolve_abandoned(|abandoned| async move {
            match bank::find_payment(&abandoned.key).await {
                Ok(Some(payment)) => Resolution::Completed(payment),
                Ok(None) => Resolution::RunAgain,
                Err(_) => Resolution::Unknown,
            }
        })
        .build()?;

    let fingerprint = digest(&(&order.card, order.cents))?;
    let work = || async {
        match bank::charge(&order.id, &order.card, order.cents).await {
            Ok(id) => Ok(Payment::Charged(id)),
            Err(bank::Error::Declined) => Ok(Payment::Declined),
            Err(error @ bank::Error::ConnectionRefused) => Err(WorkError::no_effect(error)),
            Err(error) => Err(WorkError::from(error)),
        }
    };
    let payment = once.run_once(&order.id, &fingerprint, order.created_at, work).await;
    Ok(payment.map_or_else(|error| error.kind().to_owned(), |payment| format!("{payment:?}")))
}

#[tokio::test]
async fn the_payment_meets_a_decline_an_outage_and_a_timeout() {
    let now_ms = Arc::new(AtomicU64::new(1_750_000_000_000));
    let clock = Arc::clone(&now_ms);
    let store = MemoryStore::with_clock(move || clock.load(SeqCst));
    let deliver = async |id: &str, created_at| {
        let order = Order {
            id: id.into(),
            card: "visa".into(),
            cents: 500,
            created_at,
        };
        pay(store.clone(), order).await.unwrap()
    };
    let now = SystemTime::now();
    for (id, first, second) in [
        ("declined", "Declined", "Declined"),
        ("refused", "no_effect", "no_effect"),
        ("timeout", "work", "pending"),
    ] {
        assert_eq!(deliver(id, now).await, first);
        assert_eq!(deliver(id, now).await, second);
    }
    now_ms.fetch_add(60_000, SeqCst);
    assert_eq!(deliver("timeout", now).await, "Charged(42)");
    assert_eq!(deliver("forgotten", UNIX_EPOCH).await, "Charged(42)");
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

#[test]
fn the_guide_has_these_examples() {
    let without_spaces = |text: &str| String::from_iter(text.split_whitespace());
    let http_doctest = include_str!("../../../rust-http/src/lib.rs").replace("//!", "");
    let tested = without_spaces(include_str!("guide.rs")) + &without_spaces(&http_doctest);
    let guide = include_str!("../../../../docs/guides/rust.md");
    let examples = Vec::from_iter(guide.split("```rust\n").skip(2));
    assert_eq!(examples.len(), 4);
    for rest in examples {
        let (example, _) = rest.split_once("```").unwrap();
        assert!(tested.contains(&without_spaces(example)), "{example}");
    }
}
