package io.idemd.example;

import java.nio.file.Path;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.Advisor;
import org.springframework.aop.support.RegexpMethodPointcutAdvisor;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootVersion;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Role;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Runs the unchanged service in a child process, with gates around its methods. */
final class Faults {
    public static void main(String[] arguments) {
        // The service ends with the test's JVM, even if that one is killed.
        ProcessHandle.current()
                .parent()
                .orElseThrow()
                .onExit()
                .thenRun(() -> Runtime.getRuntime().halt(1));
        System.out.println("Boot " + SpringBootVersion.getVersion());
        var application = SpringApplication.from(PaymentsApplication::main).with(Faults.class);
        // These listeners assign their partitions, so only one service may have them.
        if (System.getProperty("service").equals("0")) {
            application = application.with(Callers.class);
        }
        application.run(arguments);
    }

    @Bean
    static SmartInitializingSingleton beforeListening() {
        return gate("start." + System.getProperty("service"))::pass;
    }

    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static Advisor insideTheTransaction() {
        return around("Ledger.add", call -> {
            String id = ((Order) call.getArguments()[1]).id();
            gate("begun." + id).pass();
            call.proceed();
            gate("inserted." + id).pass();
            if (gate("rollback." + id).reach()) {
                TransactionAspectSupport.currentTransactionStatus().setRollbackOnly();
            }
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void afterCommit() {
                    gate("committed." + id).pass();
                }
            });
            return null;
        });
    }

    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static Advisor afterComplete() {
        return around("Payments.charge", call -> {
            call.proceed();
            gate("completed." + ((Order) call.getArguments()[0]).id()).pass();
            return null;
        });
    }

    private static Advisor around(String method, MethodInterceptor advice) {
        var advisor = new RegexpMethodPointcutAdvisor("io.idemd.example." + method, advice);
        advisor.setOrder(0);
        return advisor;
    }

    private static Gate gate(String name) {
        return new Gate(Path.of(System.getProperty("gates")), name);
    }
}
