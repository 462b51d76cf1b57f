//! The table of orders in PostgreSQL. A trigger fails or delays the INSERT of chosen cards.

use idem_harness::nodes::reserve_port;
use idem_harness::process::postgres::{Postgres, Session};
use idem_harness::wait::wait_up_to;

use super::order::{Order, PATIENCE};

/// A sequence counts the failures, because a rollback does not undo it. An INSERT of any card waits while the test has its lock.
const SCHEMA: &str = "\
    CREATE TABLE orders (id text PRIMARY KEY, charge text NOT NULL, card text NOT NULL, cents bigint NOT NULL); \
    CREATE SEQUENCE failures_modern; CREATE SEQUENCE failures_legacy; \
    CREATE FUNCTION disturb() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
        IF NEW.card LIKE 'InsertFails-%' THEN \
            IF nextval('failures_' || split_part(NEW.card, '-', 2)) = 1 THEN RAISE 'the disk is full'; END IF; \
        END IF; \
        PERFORM pg_advisory_xact_lock_shared(0, hashtext(NEW.card)); \
        RETURN NEW; \
    END $$; \
    CREATE TRIGGER disturb BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION disturb(); \
    SELECT 1";

pub(super) struct Database {
    session: Session,
    pub(super) url: String,
    _server: Postgres,
}

impl Database {
    pub(super) fn start() -> Database {
        let server = Postgres::start(reserve_port()).unwrap();
        let mut session = server.session();
        session.row(SCHEMA);
        let url = session.row(
            "SELECT format('postgresql://%s@127.0.0.1:%s/%s', current_user, current_setting('port'), current_database())",
        );
        Database {
            session,
            url,
            _server: server,
        }
    }

    /// Lets each INSERT of the order wait.
    pub(super) fn block(&mut self, order: &Order) {
        self.session.row(&format!(
            "SELECT 1 FROM pg_advisory_lock(0, hashtext('{}'))",
            order.card
        ));
    }

    /// Waits until an INSERT of the order waits that began after the one of the process `after`. Returns its process.
    pub(super) fn wait_for_insert(&mut self, order: &Order, after: Option<&str>) -> String {
        let sql = format!(
            "SELECT coalesce(max(pid), 0) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted \
             AND objid = hashtext('{}')::oid AND pid <> {}",
            order.card,
            after.unwrap_or("0"),
        );
        let mut process = String::new();
        wait_up_to(PATIENCE, &format!("the INSERT of {} waits", order.card), || {
            process = self.session.row(&sql);
            process != "0"
        });
        process
    }

    pub(super) fn unblock_all(&mut self) {
        self.session.row("SELECT 1 FROM pg_advisory_unlock_all()");
    }

    /// Closes all connections of the application, as a failover of the database does.
    pub(super) fn disconnect_all(&mut self) {
        self.session.row(
            "SELECT count(pg_terminate_backend(pid, 10000)) FROM pg_stat_activity \
             WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()",
        );
    }

    /// The charges in the rows of an order.
    pub(super) fn charges(&mut self, order: &Order) -> Vec<String> {
        let sql = format!(
            "SELECT 'rows ' || coalesce(string_agg(charge, ' '), '') FROM orders WHERE card = '{}'",
            order.card
        );
        self.session
            .row(&sql)
            .split_whitespace()
            .skip(1)
            .map(str::to_owned)
            .collect()
    }
}
