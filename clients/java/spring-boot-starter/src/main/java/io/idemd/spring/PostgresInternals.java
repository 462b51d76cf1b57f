package io.idemd.spring;

import java.sql.Connection;
import java.sql.SQLException;
import org.postgresql.core.BaseConnection;
import org.postgresql.core.TransactionState;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Uses a private API of PostgreSQL's driver. It supports the driver 42.7, in the releases of the oldest and the newest
 * supported Spring Boot.
 *
 * <p>After a failed statement, PostgreSQL turns COMMIT into ROLLBACK, and its driver reports success. JDBC does not
 * expose that state, so the starter would store a success whose rows are gone.
 */
final class PostgresInternals {
    private PostgresInternals() {}

    static boolean hasFailedTransaction() {
        return TransactionSynchronizationManager.getResourceMap().values().stream()
                .anyMatch(resource -> resource instanceof ConnectionHolder holder
                        && holder.getConnectionHandle() != null
                        && hasFailed(holder.getConnection()));
    }

    private static boolean hasFailed(Connection connection) {
        try {
            return connection.isWrapperFor(BaseConnection.class)
                    && connection.unwrap(BaseConnection.class).getTransactionState() == TransactionState.FAILED;
        } catch (SQLException e) {
            return true;
        }
    }
}
