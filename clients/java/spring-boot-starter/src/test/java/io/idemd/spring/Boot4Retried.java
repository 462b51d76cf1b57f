package io.idemd.spring;

import java.util.function.ObjIntConsumer;
import org.springframework.resilience.annotation.EnableResilientMethods;
import org.springframework.transaction.annotation.Transactional;

/** The profile boot3 does not compile this class. */
@EnableResilientMethods
class Boot4Retried implements ObjIntConsumer<Runnable> {
    @Override
    @org.springframework.resilience.annotation.Retryable(delay = 1)
    @Transactional
    @Idempotent(
            name = "retried",
            key = "#id",
            fingerprint = {})
    public void accept(Runnable work, int id) {
        work.run();
    }
}
