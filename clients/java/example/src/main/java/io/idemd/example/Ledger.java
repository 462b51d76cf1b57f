package io.idemd.example;

import io.idemd.Resolution;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.stereotype.Repository;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;

/**
 * A missing row does not prove that an old worker has failed, because that worker may still commit.
 * A worker therefore locks the order before its hold ends, and the resolver needs the same lock.
 */
@Repository
class Ledger {
    private final JdbcClient database;
    private final Deadline deadline;

    Ledger(JdbcClient database, Deadline deadline) {
        this.database = database;
        this.deadline = deadline;
    }

    @Transactional(propagation = Propagation.MANDATORY)
    public void add(String kind, Order order) {
        database.sql("SELECT pg_advisory_xact_lock(hashtext(?), hashtext(?))")
                .params(kind, order.id())
                .query()
                .singleRow();
        deadline.check();
        database.sql("INSERT INTO ledger VALUES (?, ?, ?, ?)")
                .params(kind, order.id(), order.card(), order.cents())
                .update();
    }

    /** With READ_COMMITTED, the second query sees each commit that preceded the lock. */
    @Transactional(isolation = Isolation.READ_COMMITTED)
    public Resolution<Void> resolve(String kind, String orderId) {
        if (!ask("SELECT pg_try_advisory_xact_lock(hashtext(?), hashtext(?))", kind, orderId)) {
            return Resolution.unknown();
        }
        boolean exists = ask("SELECT EXISTS (SELECT FROM ledger WHERE kind = ? AND order_id = ?)", kind, orderId);
        return exists ? Resolution.completed(null) : Resolution.runAgain();
    }

    private boolean ask(String sql, Object... parameters) {
        return database.sql(sql).params(parameters).query(Boolean.class).single();
    }
}
