//! The recipe's handler charges a card, and then inserts a row in PostgreSQL. The bank and the database fail, and the process is
//! killed at each point. The clients only retry, and **every order must end with one charge and one row.**
//!
//! No application has a resolver. apps/README.md specifies them.

mod bank;
mod database;
mod order;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;

use clap::ValueEnum;
use idem_harness::http::Message;
use idem_harness::nodes::{Node, options};
use idem_harness::process::program::run as run_program;
use idem_harness::process::{Daemon, binaries};
use idem_harness::wait::wait_up_to;
use rustix::process::Signal;
use serde_json::Value;

use crate::http::Application;
use crate::proxy::{self, Proxy};
use crate::records;
use bank::Bank;
use database::Database;
use order::{Fault, Order, PATIENCE};

const HOLD_MS: &str = "3000";

/// An application that follows the recipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Recipe {
    /// axum.
    Rust,
    /// FastAPI.
    Python,
    /// Express.
    Node,
    /// `net/http`.
    Go,
    /// Spring MVC.
    Java,
    /// idem-gateway in front of the application for Go.
    Gateway,
}

impl Recipe {
    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().unwrap().get_name().to_owned()
    }

    fn program(self) -> PathBuf {
        match self {
            Recipe::Rust => binaries::example("axum-orders"),
            Recipe::Gateway => Recipe::Go.program(),
            _ => binaries::target_directory()
                .join("apps")
                .join(format!("orders-{}", self.name())),
        }
    }
}

/// Everything around the application.
struct World {
    recipe: Recipe,
    server: Node,
    proxy: Proxy,
    /// The proxy's address.
    store: SocketAddr,
    bank: Bank,
    database: Mutex<Database>,
    /// The application, and then the gateway if there is one.
    processes: Mutex<Vec<Application>>,
    /// Where the clients send their requests.
    address: Mutex<SocketAddr>,
}

type Client<'scope> = (Order, ScopedJoinHandle<'scope, Message>);

/// Panics if an order ends in another way.
pub fn run(recipe: Recipe) {
    let world = World::start(recipe);
    world.survive_failures();
    world.survive_a_kill();
    world.assert_two_commands();
    world.leave_a_stored_500_to_the_operator();
}

impl World {
    fn start(recipe: Recipe) -> World {
        let (server, proxy) = (Node::primary(options()), Proxy::default());
        assert_eq!(server.ask("HORIZON CLEAR"), "OK");
        let world = World {
            recipe,
            store: proxy.listen(server.address),
            address: Mutex::new(server.address),
            server,
            proxy,
            bank: Bank::start(),
            database: Mutex::new(Database::start()),
            processes: Mutex::default(),
        };
        world.start_application();
        world
    }

    fn start_application(&self) {
        let mut command = Command::new(self.recipe.program());
        command
            .env("DATABASE_URL", &self.database().url)
            .env("PROVIDER_URL", format!("http://{}", self.bank.address))
            .env("HOLD_MS", HOLD_MS);
        match self.recipe {
            Recipe::Gateway => command.env_remove("IDEMD_URL"),
            _ => command.env("IDEMD_URL", format!("redis://{}", self.store)),
        };
        let mut processes = vec![Application::when_ready(Daemon::start(&mut command))];
        if self.recipe == Recipe::Gateway {
            // These clients are their own proxy, and name the user themselves.
            let flags = format!(
                "--principal header=X-User --trusted-proxies 127.0.0.1 --repeatable --hold-ms {HOLD_MS}"
            );
            processes.push(Application::gateway(self.store, processes[0].address, &flags));
        }
        *self.address.lock().unwrap() = processes.last().unwrap().address;
        *self.processes.lock().unwrap() = processes;
    }

    fn database(&self) -> std::sync::MutexGuard<'_, Database> {
        self.database.lock().unwrap()
    }

    fn start_clients<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        orders: &[Order],
    ) -> Vec<Client<'scope>> {
        let start = |order: &Order| {
            let own = order.clone();
            (
                order.clone(),
                scope.spawn(move || own.send_until_final(&self.address)),
            )
        };
        orders.iter().map(start).collect()
    }

    fn survive_failures(&self) {
        let disconnected = Order::at_both_banks(&[Fault::DatabaseDisconnects]);
        let others = Order::at_both_banks(&[
            Fault::None,
            Fault::Declined,
            Fault::BankUnavailable,
            Fault::BankLosesResponse,
            Fault::BankSlow,
            Fault::InsertFails,
        ]);
        std::thread::scope(|scope| {
            disconnected.iter().for_each(|order| self.database().block(order));
            let mut clients = self.start_clients(scope, &disconnected);
            for order in &disconnected {
                self.database().wait_for_insert(order, None);
            }
            self.database().disconnect_all();
            self.database().unblock_all();
            clients.extend(self.start_clients(scope, &others));
            self.assert_paid(clients);
        });
    }

    /// One kill finds an order at each point, because a restart of the JVM takes long.
    fn survive_a_kill(&self) {
        let at_bank = Order::at_both_banks(&[Fault::KilledBeforeCharge, Fault::KilledAfterCharge]);
        let inserting = Order::at_both_banks(&[Fault::KilledDuringInsert]);
        let completing = Order::at_both_banks(&[Fault::KilledBeforeComplete]);
        std::thread::scope(|scope| {
            self.proxy.take();
            self.proxy
                .always("COMPLETE", proxy::Fault::refuse("MISCONF The disk is full"));
            let mut clients = self.start_clients(scope, &[&at_bank[..], &completing].concat());
            wait_up_to(PATIENCE, "the orders have reached the bank and COMPLETE", || {
                let is_parked = self.bank.books().parked.len() == at_bank.len();
                is_parked && completing.iter().all(|order| self.has_sent_complete(order))
            });
            inserting.iter().for_each(|order| self.database().block(order));
            clients.extend(self.start_clients(scope, &inserting));
            let inserts = Vec::from_iter(
                inserting
                    .iter()
                    .map(|order| self.database().wait_for_insert(order, None)),
            );

            for application in self.processes.lock().unwrap().drain(..) {
                application.process.signal(Signal::KILL);
                application.process.wait_exit(PATIENCE);
            }
            self.bank.notice_kill();
            self.proxy.heal();
            self.start_application();
            for (order, first) in inserting.iter().zip(&inserts) {
                self.database().wait_for_insert(order, Some(first));
            }
            self.database().unblock_all();
            self.assert_paid(clients);
        });
    }

    fn has_sent_complete(&self, order: &Order) -> bool {
        let (charges, completes) = (
            self.bank.books().charges(&order.card),
            self.proxy.commands("COMPLETE"),
        );
        let has_receipt = |charge: &String| {
            completes
                .iter()
                .any(|command| command.word(5).contains(&format!("\"{charge}\"")))
        };
        charges.iter().any(has_receipt)
    }

    fn assert_paid(&self, clients: Vec<Client<'_>>) {
        for (order, client) in clients {
            let response = client.join().unwrap();
            let (charges, rows) = (
                self.bank.books().charges(&order.card),
                self.database().charges(&order),
            );
            let context = format!("{}: charges {charges:?}, rows {rows:?}, {response:?}", order.card);
            if order.fault == Fault::Declined {
                assert!(
                    response.status() == 402 && charges.is_empty() && rows.is_empty(),
                    "{context}"
                );
            } else {
                assert!(
                    response.status() == 201 && charges.len() == 1 && rows == charges,
                    "{context}"
                );
                let receipt: Value = serde_json::from_str(&response.body).unwrap();
                assert_eq!(receipt["charge"], charges[0], "{context}");
            }
            let replay = order.send_until_final(&self.address);
            assert!(
                replay.is_replay() && replay.body == response.body,
                "{context}, then {replay:?}"
            );
        }
    }

    /// On a busy machine, a first attempt can exceed the short hold. The test then sends another order.
    fn assert_two_commands(&self) {
        let mut number = 0;
        wait_up_to(PATIENCE, "a first attempt succeeds", || {
            number += 1;
            self.proxy.take();
            let response = Order::new(Fault::None, &number.to_string()).send(*self.address.lock().unwrap());
            response.unwrap().status() == 201
        });
        let commands = self.proxy.commands("");
        let key = commands
            .iter()
            .find(|command| command.name() == "BEGIN")
            .unwrap()
            .word(1);
        let own = commands.iter().filter(|command| command.word(1) == key);
        assert_eq!(
            Vec::from_iter(own.map(proxy::Command::name)),
            ["BEGIN", "COMPLETE"]
        );
    }

    /// No retry can heal this order. Once the bank has forgotten its key, one would charge again.
    fn leave_a_stored_500_to_the_operator(&self) {
        let order = Order::new(Fault::BankStores500, "modern");
        let send = || order.send(*self.address.lock().unwrap()).unwrap();
        self.proxy.take();
        wait_up_to(PATIENCE, "the bank has replayed its 500", || {
            let response = send();
            assert!(response.status() >= 409 && !response.is_replay(), "{response:?}");
            self.bank.books().requests(&order.card) >= 2
        });
        let key = self.proxy.commands("BEGIN")[0].word(1);
        wait_up_to(PATIENCE, "the operator's list has the order", || {
            let mut pending = Command::new(binaries::idemctl());
            pending.args(["pending", &self.server.address.to_string(), "--abandoned"]);
            run_program(&mut pending, b"").stdout.contains(&key)
        });

        let owner = records::field(&self.server, &key, "owner").unwrap();
        records::replant(&self.server, &key, &owner, Duration::from_hours(24));
        self.bank.books().forget_keys();
        send().assert_problem(409, "problem:abandoned");
        assert_eq!(self.bank.books().charges(&order.card).len(), 1);
    }
}
