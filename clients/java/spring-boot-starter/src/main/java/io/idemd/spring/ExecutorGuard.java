package io.idemd.spring;

import io.idemd.Guard;
import io.idemd.Work;
import java.util.Collections;
import java.util.Set;
import java.util.WeakHashMap;
import org.springframework.beans.factory.ListableBeanFactory;

/** Applies the rules for transactions to the executor bean, and remembers its failures until they are garbage. */
final class ExecutorGuard implements Guard {
    static final Set<Throwable> FAILURES = Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

    private final ListableBeanFactory beans;
    private volatile boolean isListening;

    ExecutorGuard(ListableBeanFactory beans) {
        this.beans = beans;
    }

    @Override
    public void beforeBegin() {
        // A call can precede the end of the start.
        if (!isListening) {
            Transactions.listen(beans);
            isListening = true;
        }
        try {
            Transactions.rejectOpen();
        } catch (RuntimeException e) {
            FAILURES.add(e);
            throw e;
        }
    }

    @Override
    public <T> T around(Work<T, ?> work) throws Throwable {
        try {
            return Transactions.watch(work);
        } catch (Throwable e) {
            FAILURES.add(e);
            throw e;
        }
    }
}
