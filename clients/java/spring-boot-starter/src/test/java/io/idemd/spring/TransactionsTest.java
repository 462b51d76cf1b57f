package io.idemd.spring;

import static io.idemd.spring.Contexts.assertFails;
import static io.idemd.spring.Contexts.assertStartFails;
import static io.idemd.spring.Contexts.runner;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import io.idemd.Call;
import io.idemd.Codec;
import io.idemd.IdemException;
import io.idemd.IdemException.Kind;
import io.idemd.IdemExecutor;
import io.idemd.NoEffectException;
import io.idemd.Work;
import jakarta.validation.ConstraintViolationException;
import jakarta.validation.constraints.Positive;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.ObjIntConsumer;
import org.aspectj.lang.annotation.Aspect;
import org.aspectj.lang.annotation.Before;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Assumptions;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.aop.framework.autoproxy.DefaultAdvisorAutoProxyCreator;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.retry.annotation.Backoff;
import org.springframework.retry.annotation.EnableRetry;
import org.springframework.retry.annotation.Retryable;
import org.springframework.security.access.prepost.PostAuthorize;
import org.springframework.security.access.prepost.PostFilter;
import org.springframework.security.access.prepost.PreAuthorize;
import org.springframework.security.authentication.TestingAuthenticationToken;
import org.springframework.security.authorization.AuthorizationDeniedException;
import org.springframework.security.config.annotation.method.configuration.EnableMethodSecurity;
import org.springframework.security.core.context.SecurityContextHolder;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.validation.annotation.Validated;
import org.springframework.validation.beanvalidation.MethodValidationPostProcessor;

/** Rollbacks on PostgreSQL, and the order of other advice around a transaction. */
class TransactionsTest {
    private static Postgres postgres;
    private static JdbcTemplate sql;

    private final DataSourceTransactionManager manager = new DataSourceTransactionManager(sql.getDataSource());
    private final TransactionTemplate template = new TransactionTemplate(manager);
    private final ApplicationContextRunner runner =
            runner(Ledger.class).withBean(PlatformTransactionManager.class, () -> manager);

    @BeforeAll
    static void start() throws IOException {
        postgres = new Postgres();
        sql = new JdbcTemplate(new DriverManagerDataSource(postgres.url()));
        sql.execute("CREATE TABLE entries (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)");
    }

    @AfterAll
    static void stop() throws IOException {
        postgres.close();
    }

    @AfterEach
    void reset() {
        sql.execute("DELETE FROM entries");
        SecurityContextHolder.clearContext();
    }

    @EnableTransactionManagement
    static class Ledger {
        @Transactional
        @Idempotent(
                name = "post",
                key = "#id",
                fingerprint = {})
        public void post(int id, Runnable then) {
            insert(id);
            then.run();
        }

        @Idempotent(
                name = "plain",
                key = "#id",
                fingerprint = {})
        public void plain(int id, Runnable work) {
            work.run();
        }

        @Idempotent(
                name = "unchecked",
                key = "#id",
                fingerprint = {},
                checkRollbacks = false)
        public void unchecked(int id, Runnable work) {
            work.run();
        }

        @Transactional
        public void callee(int id, Runnable then) {
            insert(id);
            then.run();
        }
    }

    private static void insert(int id) {
        sql.update("INSERT INTO entries VALUES (?)", id);
    }

    private static List<Integer> entries() {
        return sql.queryForList("SELECT id FROM entries", Integer.class);
    }

    enum Fault implements Runnable {
        EXCEPTION,
        FAILED_COMMIT,
        LOST_CONNECTION,
        ROLLBACK_ONLY,
        CAUGHT_SQL_ERROR;

        @Override
        public void run() {
            switch (this) {
                case EXCEPTION -> throw new IllegalStateException();
                case FAILED_COMMIT -> sql.execute("INSERT INTO entries VALUES (0), (0)");
                case LOST_CONNECTION ->
                    catchThrowable(() -> sql.execute("SELECT pg_terminate_backend(pg_backend_pid())"));
                case ROLLBACK_ONLY ->
                    TransactionAspectSupport.currentTransactionStatus().setRollbackOnly();
                case CAUGHT_SQL_ERROR -> catchThrowable(() -> sql.execute("SELECT 1 / 0"));
            }
        }
    }

    // Added advice disables rollbacks: https://github.com/lukas-krecan/ShedLock/issues/144
    // A commit silently rolls back: https://github.com/frankframework/frankframework/issues/4822
    @ParameterizedTest
    @EnumSource
    void aLostTransactionStoresNoResult(Fault fault) {
        runner.run(context -> {
            var ledger = context.getBean(Ledger.class);
            assertThatThrownBy(() -> ledger.post(1, fault)).isNotInstanceOf(IdemException.class);
            assertFails(Kind.PENDING, () -> ledger.post(1, () -> {}));

            assertThatThrownBy(() -> ledger.plain(2, () -> catchThrowable(() -> ledger.callee(2, fault))))
                    .isInstanceOf(UnexpectedRollbackException.class);
            assertFails(Kind.PENDING, () -> ledger.plain(2, () -> {}));

            ledger.post(3, () -> {});
            ledger.post(3, fault);
            assertThat(entries()).containsExactly(3);
        });
    }

    @Test
    void aTemplatesRollbackCountsAlsoAroundANestedCall() {
        runner(Ledger.class).withBean(TransactionTemplate.class, () -> template).run(context -> {
            var ledger = context.getBean(Ledger.class);
            Runnable work = () -> {
                ledger.plain(2, () -> {});
                template.executeWithoutResult(TransactionStatus::setRollbackOnly);
                ledger.plain(3, () -> {});
            };
            assertThatThrownBy(() -> ledger.plain(1, work)).isInstanceOf(UnexpectedRollbackException.class);
            ledger.plain(3, Fault.EXCEPTION);
        });
    }

    @Test
    void theCheckForRollbacksCanBeTurnedOff() {
        runner.run(context -> {
            var ledger = context.getBean(Ledger.class);
            ledger.plain(1, () -> ledger.unchecked(1, () -> ledger.callee(1, Fault.ROLLBACK_ONLY)));
            ledger.unchecked(1, Fault.EXCEPTION);
        });
    }

    @Test
    void savepointsAndReadOnlyTransactionsMayRollBack() {
        runner.run(context -> {
            var ledger = context.getBean(Ledger.class);
            Runnable rollBack = () -> template.executeWithoutResult(TransactionStatus::setRollbackOnly);
            template.setPropagationBehavior(TransactionDefinition.PROPAGATION_NESTED);
            ledger.post(1, rollBack);
            template.setReadOnly(true);
            ledger.plain(2, rollBack);
            assertThat(entries()).containsExactly(1);
        });
    }

    @Test
    void anOpenTransactionFailsTheCallBeforeBegin() {
        runner.run(context -> {
            var ledger = context.getBean(Ledger.class);
            assertThatThrownBy(() -> ledger.callee(2, () -> ledger.post(1, () -> {})))
                    .isInstanceOf(IllegalTransactionStateException.class);
            ledger.post(1, () -> {});
            assertThat(entries()).containsExactly(1);
        });
    }

    @Test
    void aTransactionWithoutSynchronizationIsOpenToo() {
        // This is the default of KafkaTransactionManager.
        manager.setTransactionSynchronization(DataSourceTransactionManager.SYNCHRONIZATION_NEVER);
        anOpenTransactionFailsTheCallBeforeBegin();
    }

    @Test
    void theExecutorBeanGuardsItsCalls() {
        runner().withBean(PlatformTransactionManager.class, () -> manager).run(context -> {
            var executor = context.getBean(IdemExecutor.class);
            var text = Codec.utf8();
            Work<String, RuntimeException> lost = () -> {
                template.executeWithoutResult(TransactionStatus::setRollbackOnly);
                return "booked";
            };
            assertThatThrownBy(() -> template.execute(open -> executor.run(Call.of("1", text), () -> "")))
                    .isInstanceOf(IllegalTransactionStateException.class);
            assertThatThrownBy(() -> executor.run(Call.of("1", text), lost))
                    .isInstanceOf(UnexpectedRollbackException.class);
            assertFails(Kind.PENDING, () -> executor.run(Call.of("1", text), lost));
            executor.run(Call.of("intended", text), () -> Rollbacks.ignoreIn(lost));
            // A second run of this work would fail.
            executor.run(Call.of("intended", text), lost);
            Work<String, RuntimeException> nested =
                    () -> template.execute(open -> executor.run(Call.of("inner", text), () -> ""));
            assertThatThrownBy(() -> executor.run(Call.of("2", text), nested))
                    .isInstanceOf(IllegalTransactionStateException.class);
            assertThatThrownBy(() -> executor.runOperation(Call.of("3", text), operation -> lost.run()))
                    .isInstanceOf(UnexpectedRollbackException.class);
        });
    }

    @Test
    void aDatabaseThatIsDownFreesTheKeyOnlyBeforeTheBody() {
        runner.run(context -> {
            var ledger = context.getBean(Ledger.class);
            manager.setDataSource(new DriverManagerDataSource("jdbc:absent"));
            assertFails(Kind.NO_EFFECT, () -> ledger.post(1, () -> {}));
            assertFails(Kind.NO_EFFECT, () -> ledger.plain(2, () -> ledger.post(2, () -> {})));
            manager.setDataSource(sql.getDataSource());
            ledger.post(1, () -> {});
            assertFails(Kind.PENDING, () -> ledger.plain(2, () -> {}));
            assertThat(entries()).containsExactly(1);
        });
    }

    @EnableMethodSecurity
    @Validated
    static class Guarded {
        @PreAuthorize("hasRole('PAYER')")
        @PostAuthorize("authentication.name != 'eve'")
        @PostFilter("filterObject == authentication.name")
        @Transactional
        @Idempotent(
                name = "guarded",
                key = "#id",
                fingerprint = {})
        public List<String> pay(int id, @Positive int cents) {
            insert(id);
            return new ArrayList<>(List.of("ann", "bob"));
        }
    }

    private static void logIn(String name, String role) {
        SecurityContextHolder.getContext().setAuthentication(new TestingAuthenticationToken(name, "", "ROLE_" + role));
    }

    @Test
    void securityAndValidationRunForEachReplay() {
        runner.withUserConfiguration(Guarded.class, MethodValidationPostProcessor.class)
                .run(context -> {
                    var guarded = context.getBean(Guarded.class);
                    logIn("ann", "PAYER");
                    assertThatThrownBy(() -> guarded.pay(1, -1)).isInstanceOf(ConstraintViolationException.class);
                    assertThat(guarded.pay(1, 1)).containsExactly("ann");
                    assertThatThrownBy(() -> guarded.pay(1, -1)).isInstanceOf(ConstraintViolationException.class);
                    logIn("bob", "PAYER");
                    assertThat(guarded.pay(1, 1)).containsExactly("bob");
                    logIn("ann", "GUEST");
                    assertThatThrownBy(() -> guarded.pay(1, 1)).isInstanceOf(AuthorizationDeniedException.class);
                    logIn("eve", "PAYER");
                    assertThatThrownBy(() -> guarded.pay(1, 1)).isInstanceOf(AuthorizationDeniedException.class);
                });
    }

    @EnableTransactionManagement(order = 0)
    static class TransactionsFirst {}

    @Test
    void securityInsideTheTransactionFailsTheStart() {
        assertStartFails(
                runner(TransactionsFirst.class, Guarded.class)
                        .withBean(PlatformTransactionManager.class, () -> manager),
                "Guarded.pay. Method security runs inside the transaction");
    }

    @EnableRetry
    static class Retried implements ObjIntConsumer<Runnable> {
        @Override
        @Retryable(backoff = @Backoff(1))
        @Transactional
        @Idempotent(
                name = "retried",
                key = "#id",
                fingerprint = {})
        public void accept(Runnable work, int id) {
            work.run();
        }
    }

    // A retry runs inside the transaction: https://github.com/spring-attic/spring-retry/issues/22
    @Test
    void aRetryRepeatsOnlyWorkWithoutAnEffect() {
        assertRetriesOutside(Retried.class);
    }

    // The order of retries is unclear: https://github.com/spring-projects/spring-framework/issues/35584
    @Test
    void theRetryOfFramework7RunsOutsideToo() throws ClassNotFoundException {
        Assumptions.assumeFalse(Contexts.IS_BOOT_3);
        assertRetriesOutside(Class.forName("io.idemd.spring.Boot4Retried"));
    }

    @SuppressWarnings("unchecked")
    private void assertRetriesOutside(Class<?> type) {
        runner.withUserConfiguration(type).run(context -> {
            ObjIntConsumer<Runnable> retried = context.getBean(ObjIntConsumer.class);
            var runs = new AtomicInteger();
            Runnable work = () -> {
                throw runs.incrementAndGet() == 1 ? new NoEffectException("refused") : new IllegalStateException();
            };
            assertFails(Kind.PENDING, () -> retried.accept(work, 1));
            assertThat(runs).hasValue(2);
        });
    }

    @Aspect
    static class Audit {
        int calls;

        @Before("@annotation(io.idemd.spring.Idempotent)")
        public void log() {
            calls++;
        }
    }

    @Test
    void adviceInsideTheTransactionRunsOnce() {
        runner.withUserConfiguration(Audit.class).run(context -> {
            context.getBean(Ledger.class).post(1, () -> {});
            context.getBean(Ledger.class).post(1, () -> {});
            assertThat(context.getBean(Audit.class).calls).isOne();
        });
    }

    @Test
    void aTransactionInAnOuterProxyFailsTheStart() {
        var creator = new DefaultAdvisorAutoProxyCreator();
        creator.setProxyTargetClass(true);
        assertStartFails(runner.withBean(DefaultAdvisorAutoProxyCreator.class, () -> creator), "A second proxy");
    }
}
