//! Goal: after each kind of loss, one `walctl merge` makes every acknowledged request replay, without `created_at` or a resolver.
//!
//! Method: a default cluster with a backup serves a worker and the gateway, and each run of their work is a row in
//! PostgreSQL. New orders keep arriving during the merge. The test also retries a few orders too early, which must run
//! twice and be listed. Where the operator's first source is the wrong one, the merge must fail and name the right one.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};

use idem_client::{IdempotentExecutor, Outcome, RedisStore};
use idem_harness::cluster::Cluster;
use idem_harness::http::{Connection, Message};
use idem_harness::nodes::{Node, reserve_port};
use idem_harness::process::postgres::{Postgres, Session};
use idem_harness::process::{Daemon, IdemdOptions, binaries};
use idem_harness::progress::Progress;
use idem_harness::wait::wait_until;
use idem_harness::{files, walctl};
use tokio::runtime::Runtime;

use crate::backend::response;
use crate::support::Gateway;

const WORKER_PREFIX: &str = "shop:charge:";

/// The provider. It does not deduplicate.
struct Bank(Mutex<Session>);

impl Bank {
    /// Returns the receipt, which differs for each run.
    fn charge(&self, order: u64) -> String {
        self.ask(&format!(
            "INSERT INTO charges (order_id) VALUES ({order}) RETURNING id"
        ))
    }

    fn charged_twice(&self) -> BTreeSet<u64> {
        let sql = "SELECT string_agg(order_id::text, ' ') FROM (SELECT order_id FROM charges GROUP BY 1 HAVING count(*) > 1) twice";
        self.ask(sql)
            .split_whitespace()
            .map(|order| order.parse().unwrap())
            .collect()
    }

    fn ask(&self, sql: &str) -> String {
        self.0.lock().unwrap().row(sql)
    }
}

/// Charges the order in each request's body.
fn start_backend(bank: Arc<Bank>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let mut connection = Connection::new(socket);
            let receipt = bank.charge(connection.read().unwrap().body.parse().unwrap());
            connection.write(response(201, "", &receipt)).unwrap();
        }
    });
    address
}

/// The worker takes the even orders, and the gateway the odd ones. Both refuse another deployment until they restart.
struct Callers {
    worker: IdempotentExecutor<RedisStore>,
    runtime: Runtime,
    gateway: Gateway,
}

impl Callers {
    fn start(cluster: &Cluster, backend: SocketAddr) -> Callers {
        let urls = cluster.addresses().map(|node| format!("redis://{node}"));
        let store = RedisStore::open_cluster("idem", urls.iter().map(String::as_str)).unwrap();
        let stores = urls.map(|url| format!("--store {url}")).join(" ");
        Callers {
            worker: IdempotentExecutor::builder(store, WORKER_PREFIX).build().unwrap(),
            runtime: Runtime::new().unwrap(),
            gateway: Gateway::with_flags(&format!(
                "--upstream http://{backend} --cluster-name idem {stores}"
            )),
        }
    }
}

struct Shop {
    cluster: Cluster,
    callers: Callers,
    bank: Arc<Bank>,
    backend: SocketAddr,
    next_order: AtomicU64,
    /// The first receipt that a caller got for each order.
    acknowledged: Mutex<BTreeMap<u64, String>>,
    /// The orders that were retried before a merge.
    retried_early: BTreeSet<u64>,
    /// The keys of operations whose workers never finish.
    in_flight: Vec<String>,
}

impl Shop {
    /// Returns the receipt, if the server has stored it.
    fn pay(&self, order: u64) -> Option<String> {
        let receipt = if order.is_multiple_of(2) {
            let work = || async { Ok::<_, Infallible>(self.bank.charge(order)) };
            match self.callers.runtime.block_on(
                self.callers
                    .worker
                    .call(order.to_string(), "card")
                    .execute_once(work),
            ) {
                Ok(
                    Outcome::Executed {
                        value, stored: true, ..
                    }
                    | Outcome::Replayed { value, .. },
                ) => value,
                _ => return None,
            }
        } else {
            let response = self.callers.gateway.call(&Message::post(
                "/payments",
                &order.to_string(),
                &order.to_string(),
            ));
            (response.status() == 201).then_some(response.body)?
        };
        self.acknowledged
            .lock()
            .unwrap()
            .entry(order)
            .or_insert_with(|| receipt.clone());
        Some(receipt)
    }

    fn pay_new(&self) -> Option<u64> {
        let order = self.next_order.fetch_add(1, SeqCst);
        self.pay(order).map(|_| order)
    }

    /// Pays some orders, and begins one more. Returns an order of the worker and one of the gateway.
    fn work(&mut self) -> [u64; 2] {
        let orders = Vec::from_iter((0..20).map(|_| self.pay_new().unwrap()));
        let key = format!("{WORKER_PREFIX}running-{}", orders[0]);
        assert_eq!(
            self.primary()
                .ask(&format!("IDEM {key} BEGIN f o 86400000 HOLD 600000 KEEP")),
            "[acquired]"
        );
        self.in_flight.push(key);
        [orders[0], orders[1]]
    }

    fn primary(&self) -> &Node {
        &self.cluster[self.cluster.primary()]
    }

    /// Runs `event` while new orders arrive.
    fn under_load<T>(&self, event: impl FnOnce() -> T) -> T {
        let paid = Progress::default();
        std::thread::scope(|scope| {
            let _stop = paid.stop_on_drop();
            scope.spawn(|| {
                while paid.is_running() {
                    self.pay_new().inspect(|_| paid.add_one());
                }
            });
            paid.wait_for_more(4);
            let outcome = event();
            paid.wait_for_more(4);
            outcome
        })
    }

    fn merge(&self, source: &Path, flags: &str) -> walctl::Output {
        let node = self.primary();
        let flags = format!(
            "--to {} --list-dir {} --yes {flags}",
            node.address,
            node.dir.path().display()
        );
        walctl::run("merge", source, &Vec::from_iter(flags.split_whitespace()))
    }

    /// Retries the `lost` orders too early, runs one merge, and then retries everything.
    #[track_caller]
    fn merge_and_check(&mut self, lost: &[u64], source: &Path, flags: &str, code: i32) {
        for order in lost {
            self.pay(*order).unwrap();
            self.retried_early.insert(*order);
        }
        let report = self.under_load(|| self.merge(source, flags));
        assert_eq!(report.code, code, "{report:?}");

        // The gateway's keys are hashes, so the stored response identifies each of its orders.
        let listed = report.lines.iter().filter(|line| line["source"].is_object());
        let values = Vec::from_iter(listed.map(|line| {
            self.primary()
                .ask(&format!("GET {}", line["key"].as_str().unwrap()))
        }));
        for order in lost {
            let second_receipt = self.pay(*order).unwrap();
            let is_listed = values
                .iter()
                .any(|value| value.trim_end_matches('"').ends_with(&second_receipt));
            assert!(is_listed, "order {order}: {report:?}");
        }

        let acknowledged = self.acknowledged.lock().unwrap().clone();
        for order in (0..self.next_order.load(SeqCst)).filter(|order| !self.retried_early.contains(order)) {
            let receipt = self.pay(order);
            assert!(
                acknowledged
                    .get(&order)
                    .is_none_or(|first| receipt.as_ref() == Some(first)),
                "order {order}: {receipt:?}"
            );
        }
        assert_eq!(self.bank.charged_twice(), self.retried_early);
        for key in &self.in_flight {
            assert_eq!(
                self.primary().ask(&format!("IDEM {key} BEGIN f other 1000")),
                "[pending]"
            );
        }
    }

    /// Stops all nodes, and starts them with the directories `mounted` in place of theirs, which get the name `unmounted`.
    fn swap_volumes(&mut self, unmounted: &str, mounted: &str) -> PathBuf {
        let primary = self.cluster.freeze_roles();
        self.cluster.kill_together(0..3);
        for node in &mut self.cluster.nodes {
            fs::rename(&node.data, node.dir.path().join(unmounted)).unwrap();
            fs::create_dir_all(node.dir.path().join(mounted)).unwrap();
            fs::rename(node.dir.path().join(mounted), &node.data).unwrap();
            node.start();
        }
        self.cluster.wait_until_whole();
        self.callers = Callers::start(&self.cluster, self.backend);
        self.cluster[primary].dir.path().join(unmounted)
    }

    /// The flag that undoes the removals from now on.
    fn undelete_from_now(&self) -> String {
        let last_ms = self.primary().number("wal_time_ms");
        wait_until("the log's time advances", || {
            self.pay_new().is_some() && self.primary().number("wal_time_ms") > last_ms
        });
        format!("--undelete-since {}", last_ms + 1)
    }

    fn wait_for_backup(&self, backup: &Path) {
        let lsn = self.primary().number("wal_lsn");
        wait_until("the backup has the log", || {
            walctl::verify(backup)
                .lines
                .last()
                .is_some_and(|verdict| verdict["end_lsn"].as_u64() >= Some(lsn))
        });
    }
}

fn undo_a_flush(shop: &mut Shop, backup: &Path) {
    let lost = shop.work();
    let since = shop.undelete_from_now();
    shop.under_load(|| assert_eq!(shop.primary().ask("FLUSHALL"), "OK"));
    shop.wait_for_backup(backup);
    shop.merge_and_check(&lost, backup, &since, 11);
}

fn undo_a_deleted_prefix(shop: &mut Shop, backup: &Path) {
    let lost = shop
        .work()
        .into_iter()
        .find(|order| order.is_multiple_of(2))
        .unwrap();
    let since = shop.undelete_from_now();
    shop.under_load(|| {
        let keys = shop.primary().ask(&format!("KEYS {WORKER_PREFIX}*"));
        shop.primary()
            .ask(&format!("DEL {}", keys.trim_matches(['[', ']'])));
    });
    shop.wait_for_backup(backup);
    shop.merge_and_check(&[lost], backup, &format!("{since} --prefix {WORKER_PREFIX}"), 11);
}

/// The backup has stopped before the orders. A script then shortens the life of every record.
fn undo_an_expire_that_the_backup_lacks(shop: &mut Shop, backup: &Path) {
    let lost = shop.work();
    let since = shop.undelete_from_now() + " --no-undelete";
    let node = shop.primary();
    let keys = node.ask("KEYS *");
    let keys = Vec::from_iter(keys.trim_matches(['[', ']']).split(' '));
    node.ask(&Vec::from_iter(keys.iter().map(|key| format!("PEXPIRE {key} 1"))).join("; "));
    wait_until("all keys have expired", || {
        node.ask(&format!("EXISTS {}", keys.join(" "))) == ":0"
    });

    let preview = shop.merge(backup, &format!("{since} --dry-run"));
    assert!(
        preview.code == 12 && preview.stderr.contains("Merge the data directory of"),
        "{preview:?}"
    );
    let own = shop.primary().data.clone();
    shop.merge_and_check(&lost, &own, &since, 11);
}

fn refuse_staging_and_a_drill(shop: &Shop, backup: &Path) {
    let mut drill = Node::new("drill", IdemdOptions::default());
    assert_eq!(
        walctl::run("restore", backup, &["--into", drill.data.to_str().unwrap()]).code,
        0
    );
    drill.start();
    let key = format!("{WORKER_PREFIX}future");
    for node in [drill, Node::primary(IdemdOptions::default())] {
        node.ask(&format!(
            "IDEM {key} BEGIN f o 600000; IDEM {key} COMPLETE f o test-receipt"
        ));
        let refusal = shop.merge(&node.data, "");
        assert_eq!(refusal.code, 6, "{refusal:?}");
    }
    assert_eq!(shop.primary().ask(&format!("EXISTS {key}")), ":0");
}

fn merge_a_wrong_volume(shop: &mut Shop) {
    shop.swap_volumes("right", "empty");
    let lost = shop.work();
    let flag = format!(
        "--original --source-deployment {}",
        shop.primary().ask("DEPLOYMENT")
    );
    let wrong = shop.swap_volumes("wrong", "right");
    shop.merge_and_check(&lost, &wrong, &flag, 11);
}

/// One member returns on an old copy, and the third node was no member, so the cluster waits for an operator.
/// Only the backup has the lost orders, and it has followed the new log before the operator merges it.
fn merge_after_a_forced_failover(shop: &mut Shop, backup: &Path) {
    let primary = shop.cluster.wait_until_whole();
    let fetch = start_backup(&shop.cluster, backup);
    let [stale, outsider] = shop.cluster.others(primary);
    shop.cluster[outsider].kill();
    shop.cluster.wait_for_members(2);
    shop.cluster
        .set_timeouts(idem_harness::process::Timeouts::PATIENT);
    shop.pay_new().unwrap();
    shop.cluster[stale].pause();
    let copy = files::tree(&shop.cluster[stale].data);
    shop.cluster[stale].resume();
    let lost = shop.work();
    shop.wait_for_backup(backup);
    shop.cluster.kill_together([primary, stale]);

    files::restore(&shop.cluster[stale].data, &copy);
    shop.cluster[stale].start();
    shop.cluster[outsider].start();
    shop.cluster[stale].wait_for("cluster_waits_for_member", "1");
    wait_until("the failover is forced", || {
        shop.cluster[stale].ask("FAILOVER FORCE") == "OK"
    });
    shop.cluster.primary();
    fetch.logged("the old backup is now");
    shop.wait_for_backup(backup);
    // This backup has every order, but walctl cannot know that.
    shop.merge_and_check(&lost, backup, "--no-undelete", 12);
}

fn start_backup(cluster: &Cluster, folder: &Path) -> Daemon {
    let nodes = cluster.addresses().map(|node| node.to_string()).join(",");
    Daemon::start(
        Command::new(binaries::walctl())
            .args(["fetch", &nodes, "--renew-after", "1d", "--into"])
            .arg(folder.join("current")),
    )
}

#[test]
#[ignore = "needs PostgreSQL"]
fn every_acknowledged_request_replays_after_one_merge() {
    let postgres = Postgres::start(reserve_port()).unwrap();
    let bank = Arc::new(Bank(Mutex::new(postgres.session())));
    bank.ask("CREATE TABLE charges (id bigint GENERATED ALWAYS AS IDENTITY (START 1000000), order_id bigint); SELECT 1");
    let backend = start_backend(Arc::clone(&bank));
    let cluster = Cluster::three(&IdemdOptions::default().real_timeouts());
    let backup = cluster[0].dir.path().join("backup");
    fs::create_dir(&backup).unwrap();
    let fetch = start_backup(&cluster, &backup);
    let mut shop = Shop {
        callers: Callers::start(&cluster, backend),
        cluster,
        bank,
        backend,
        next_order: AtomicU64::new(0),
        acknowledged: Mutex::default(),
        retried_early: BTreeSet::new(),
        in_flight: Vec::new(),
    };

    undo_a_flush(&mut shop, &backup);
    undo_a_deleted_prefix(&mut shop, &backup);
    drop(fetch);
    undo_an_expire_that_the_backup_lacks(&mut shop, &backup);
    refuse_staging_and_a_drill(&shop, &backup);
    merge_a_wrong_volume(&mut shop);
    merge_after_a_forced_failover(&mut shop, &backup);
    let verdict = walctl::run("verify", &shop.primary().data, &["--deep"]);
    assert_eq!(verdict.code, 0, "{verdict:?}");
}
