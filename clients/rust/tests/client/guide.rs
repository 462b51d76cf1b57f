//! The examples of `docs/guides/rust.md`. `packaging/check/first-call` runs the first one.

use std::collections::HashMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use idem_client::{IdempotentExecutor, MemoryStore, RedisStore, WorkError, digest};

type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

struct Order {
    id: String,
    card: String,
    cents: u64,
    created_at: SystemTime,
}

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
enum Payment {
    Charged(u64),
    Declined,
}

mod bank {
    #[derive(Debug, thiserror::Error)]
    #[error("the bank has failed")]
    pub(super) enum Error {
        Declined,
        Timeout,
    }

    pub(super) async fn charge(id: &str, _card: &str, _cents: u64) -> Result<u64, Error> {
        match id {
            "declined" => Err(Error::Declined),
            "timeout" => Err(Error::Timeout),
            _ => Ok(42),
        }
    }
}

#[derive(Default)]
struct Database {
    rows: Mutex<HashMap<String, Payment>>,
    is_full: AtomicBool,
}

impl Database {
    async fn find_payment(&self, id: &str) -> std::io::Result<Option<Payment>> {
        Ok(self.rows.lock().unwrap().get(id).cloned())
    }

    async fn insert_unless_present(&self, id: &str, payment: &Payment) -> std::io::Result<()> {
        if self.is_full.load(SeqCst) {
            return Err(std::io::ErrorKind::StorageFull.into());
        }
        self.rows
            .lock()
            .unwrap()
            .entry(id.to_owned())
            .or_insert(payment.clone());
        Ok(())
    }
}

/// Returns the payment, or the kind of its error.
#[rustfmt::skip]
async fn pay(store: MemoryStore, db: &Database, order: Order) -> Fallible<String> {
    let once = IdempotentExecutor::builder(store, "shop:charge:")
        .repeatable(true)
        .hold(Duration::from_secs(30))
        .retention(Duration::from_secs(7 * 86_400))
        .build()?;

    let work = || async {
        if let Some(payment) = db.find_payment(&order.id).await? {
            return Ok(payment);
        }
        let payment = match bank::charge(&order.id, &order.card, order.cents).await {
            Ok(id) => Payment::Charged(id),
            Err(bank::Error::Declined) => Payment::Declined,
            Err(error) => return Err(WorkError::from(error)),
        };
        db.insert_unless_present(&order.id, &payment).await?;
        Ok(payment)
    };
    let fingerprint = digest(&(&order.card, order.cents))?;
    let payment = once.run_once(&order.id, &fingerprint, order.created_at, work).await;
    Ok(payment.map_or_else(|error| error.kind().to_owned(), |payment| format!("{payment:?}")))
}

#[tokio::test]
async fn the_payment_meets_a_decline_a_timeout_and_a_failed_insert() {
    let now_ms = Arc::new(AtomicU64::new(1_750_000_000_000));
    let clock = Arc::clone(&now_ms);
    let store = MemoryStore::with_clock(move || clock.load(SeqCst));
    let (db, created_at) = (Database::default(), SystemTime::now());
    let deliver = async |id: &str| {
        let order = Order {
            id: id.into(),
            card: "visa".into(),
            cents: 500,
            created_at,
        };
        pay(store.clone(), &db, order).await.unwrap()
    };
    assert_eq!(deliver("declined").await, "Declined");
    db.is_full.store(true, SeqCst);
    for id in ["timeout", "unwritten"] {
        assert_eq!([deliver(id).await, deliver(id).await], ["work", "pending"]);
    }
    db.is_full.store(false, SeqCst);
    now_ms.fetch_add(30_000, SeqCst);
    assert_eq!(deliver("unwritten").await, "Charged(42)");
    assert_eq!(db.rows.lock().unwrap().len(), 2);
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
