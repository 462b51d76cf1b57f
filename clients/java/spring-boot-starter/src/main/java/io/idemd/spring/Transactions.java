package io.idemd.spring;

import io.idemd.Work;
import java.util.Collections;
import java.util.LinkedHashSet;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.stream.Stream;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.DefaultTransactionStatus;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.util.ClassUtils;

/** Fails work that returns normally although one of its transactions was rolled back. */
final class Transactions implements TransactionExecutionListener {
    private static final Transactions LISTENER = new Transactions();
    private static final boolean HAS_POSTGRES = Stream.of(
                    "org.postgresql.core.BaseConnection", "org.springframework.jdbc.datasource.ConnectionHolder")
            .allMatch(name -> ClassUtils.isPresent(name, Transactions.class.getClassLoader()));

    /** The rollbacks since the thread entered its outermost work, or null outside work. */
    private static final ThreadLocal<Long> ROLLBACKS = new ThreadLocal<>();

    /** The thread's transactions that Spring does not report as active, such as those of Kafka. */
    private static final ThreadLocal<Set<TransactionExecution>> UNSYNCHRONIZED =
            ThreadLocal.withInitial(() -> Collections.newSetFromMap(new WeakHashMap<>()));

    private Transactions() {}

    /** Boot adds listener beans only to the managers that it creates, so the starter adds its own. */
    static void listen(ListableBeanFactory beans) {
        beans.getBeanProvider(PlatformTransactionManager.class).forEach(Transactions::listenTo);
        beans.getBeanProvider(TransactionTemplate.class)
                .forEach(template -> listenTo(template.getTransactionManager()));
        for (TransactionInterceptor advice : beans.getBeanProvider(TransactionInterceptor.class)) {
            if (advice.getTransactionManager() instanceof PlatformTransactionManager manager) {
                listenTo(manager);
            }
        }
    }

    private static synchronized void listenTo(PlatformTransactionManager manager) {
        if (manager instanceof ConfigurableTransactionManager configurable) {
            // Another thread may be reading the manager's own collection.
            var listeners = new LinkedHashSet<>(configurable.getTransactionExecutionListeners());
            listeners.add(LISTENER);
            configurable.setTransactionExecutionListeners(listeners);
        }
    }

    static void rejectOpen() {
        if (TransactionSynchronizationManager.isActualTransactionActive()
                || !UNSYNCHRONIZED.get().stream().allMatch(TransactionExecution::isCompleted)) {
            throw new IllegalTransactionStateException(
                    "An idempotent call has an open transaction around it, which could roll back after COMPLETE."
                            + " Begin and end the transaction inside the work.");
        }
    }

    static <T> T watch(Work<T, ?> work) throws Throwable {
        return watch(work, () -> {
            throw new UnexpectedRollbackException(
                    "A transaction of idempotent work was rolled back, so the library stores no result."
                            + " If that rollback is intended, set checkRollbacks = false, or use Rollbacks.ignoreIn.");
        });
    }

    /** Calls {@code onRollback} if the work returns after a rollback. */
    static <T> T watch(Work<T, ?> work, Runnable onRollback) throws Throwable {
        Long outer = ROLLBACKS.get();
        long before = outer == null ? 0 : outer;
        ROLLBACKS.set(before);
        try {
            T value = work.run();
            rejectOpen();
            if (ROLLBACKS.get() != before) {
                onRollback.run();
            }
            return value;
        } finally {
            if (outer == null) {
                ROLLBACKS.remove();
            }
        }
    }

    /** Hides the work's rollbacks from the calls that watch it. */
    static <T, E extends Throwable> T ignoreRollbacks(Work<T, E> work) throws E {
        Long outer = ROLLBACKS.get();
        ROLLBACKS.remove();
        try {
            return work.run();
        } finally {
            ROLLBACKS.set(outer);
        }
    }

    @Override
    public void afterBegin(TransactionExecution transaction, Throwable failure) {
        if (failure == null
                && !(transaction instanceof DefaultTransactionStatus status && status.isNewSynchronization())) {
            UNSYNCHRONIZED.get().removeIf(TransactionExecution::isCompleted);
            UNSYNCHRONIZED.get().add(transaction);
        }
    }

    @Override
    public void beforeCommit(TransactionExecution transaction) {
        if (HAS_POSTGRES && ROLLBACKS.get() != null && PostgresInternals.hasFailedTransaction()) {
            count(transaction);
        }
    }

    @Override
    public void afterCommit(TransactionExecution transaction, Throwable failure) {
        if (failure != null) {
            count(transaction);
        }
    }

    @Override
    public void afterRollback(TransactionExecution transaction, Throwable failure) {
        count(transaction);
    }

    /** A read-only transaction loses nothing. After a savepoint, the transaction can still commit. */
    private static void count(TransactionExecution transaction) {
        Long rollbacks = ROLLBACKS.get();
        if (rollbacks != null && !transaction.isReadOnly() && !transaction.isNested()) {
            ROLLBACKS.set(rollbacks + 1);
        }
    }
}
