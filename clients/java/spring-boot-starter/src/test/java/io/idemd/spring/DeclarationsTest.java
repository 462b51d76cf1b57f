package io.idemd.spring;

import static io.idemd.spring.Contexts.assertStartFails;
import static io.idemd.spring.Contexts.runner;

import io.idemd.spring.Contexts.Counter;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.time.LocalDateTime;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.beans.BeanUtils;
import org.springframework.http.RequestEntity;
import org.springframework.http.ResponseEntity;
import org.springframework.security.access.prepost.PostAuthorize;
import org.springframework.security.access.prepost.PostFilter;
import org.springframework.security.authorization.method.AuthorizeReturnObject;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.context.request.async.DeferredResult;
import org.springframework.web.multipart.MultipartFile;
import org.springframework.web.servlet.mvc.method.annotation.SseEmitter;
import reactor.core.publisher.Mono;

/** Each class with {@link Fails} must fail the start, also as a bean that the start does not create. */
class DeclarationsTest {
    @Retention(RetentionPolicy.RUNTIME)
    @interface Fails {
        String value();
    }

    static Stream<Class<?>> wrongClasses() {
        return Stream.of(DeclarationsTest.class.getDeclaredClasses())
                .filter(type -> type.isAnnotationPresent(Fails.class));
    }

    @ParameterizedTest
    @MethodSource("wrongClasses")
    <T> void theStartFails(Class<T> type) {
        String message = type.getAnnotation(Fails.class).value();
        assertStartFails(runner(type), message);
        assertStartFails(
                runner().withBean(type, () -> BeanUtils.instantiateClass(type), bean -> bean.setLazyInit(true)),
                message);
    }

    interface Handler<T> {
        void run(T id);
    }

    interface Batch extends Handler<String> {
        default void runAll(List<String> ids) {
            ids.forEach(this::run);
        }
    }

    abstract static class Template<T> {
        abstract void run(T id);

        void start(T id) {
            run(id);
        }
    }

    // A proxy cannot advise a private method: https://github.com/spring-projects/spring-framework/issues/30938
    @Fails("is private")
    static class PrivateMethod {
        @Idempotent(name = "a", key = "#id")
        private void run(String id) {}
    }

    // A proxy cannot advise a final method: https://github.com/spring-projects/spring-framework/issues/26729
    @Fails("is final")
    static class FinalMethod {
        @Idempotent(name = "a", key = "#id")
        public final void run(String id) {}
    }

    @Fails("is static")
    static class StaticMethod {
        @Idempotent(name = "a", key = "#id")
        public static void run(String id) {}
    }

    @Fails("class is final")
    static final class FinalClass {
        @Idempotent(name = "a", key = "#id")
        public void run(String id) {}
    }

    @Fails("is private")
    static class InheritedPrivateMethod extends PrivateMethod {}

    // A self-call bypasses the proxy: https://github.com/lukas-krecan/ShedLock/issues/136
    @Fails("own class calls")
    static class SelfCall extends Counter {
        void other() {
            count("1");
        }
    }

    @Fails("own class calls")
    static class SuperCall extends Counter {
        void other() {
            super.count("1");
        }
    }

    @Fails("own class calls")
    static class Overload extends Counter {
        void count(long id) {
            count("" + id);
        }
    }

    @Fails("own class calls")
    static class InLambda extends Counter {
        Runnable task = () -> count("1");
    }

    @Fails("own class calls")
    static class InReference extends Counter {
        Consumer<String> task = this::count;
    }

    @Fails("own class calls")
    static class InInnerClass extends Counter {
        class Inner {
            Object task = new Object() {
                int value = count("1");
            };
        }
    }

    @Fails("own class calls")
    static class ThroughBridge extends Template<String> {
        @Idempotent(name = "a", key = "#id")
        public void run(String id) {}
    }

    @Fails("own class calls")
    static class InDefaultMethod implements Batch {
        @Idempotent(name = "a", key = "#id")
        public void run(String id) {}
    }

    @Fails("own class calls")
    static class ThroughCast implements Handler<String> {
        @Idempotent(name = "a", key = "#id")
        public void run(String id) {}

        void other() {
            Handler<String> self = this;
            self.run("1");
        }
    }

    // A lock ends before asynchronous work: https://github.com/lukas-krecan/ShedLock/issues/5
    @Fails("a future or a stream")
    static class ReturnsFuture {
        @Idempotent(name = "a", key = "#id")
        public CompletableFuture<String> run(String id) {
            return null;
        }
    }

    @Fails("a future or a stream")
    static class ReturnsStream {
        @Idempotent(name = "a", key = "#id")
        public IntStream run(String id) {
            return null;
        }
    }

    @Fails("a future or a stream")
    static class ReturnsMono {
        @Idempotent(name = "a", key = "#id")
        public Mono<String> run(String id) {
            return null;
        }
    }

    @Fails("a future or a stream")
    static class ReturnsDeferred {
        @Idempotent(name = "a", key = "#id")
        public DeferredResult<String> run(String id) {
            return null;
        }
    }

    @Fails("a future or a stream")
    @RestController
    static class ReturnsEvents {
        @PostMapping
        @Idempotent(name = "a", key = "#id")
        public ResponseEntity<SseEmitter> run(String id) {
            return null;
        }
    }

    @Fails("no declared type")
    static class ReturnsWildcard {
        @Idempotent(name = "a", key = "#id")
        public ResponseEntity<?> run(String id) {
            return null;
        }
    }

    @Fails("open type variable")
    static class ReturnsVariable {
        @Idempotent(name = "a", key = "#id")
        public <T> List<T> run(String id) {
            return null;
        }
    }

    @Fails("already uses the name")
    static class SameName {
        @Idempotent(name = "a", key = "#id")
        public void run(String id) {}

        @Idempotent(name = "a", key = "#id")
        public void run(long id) {}
    }

    @Fails("1 to 64")
    static class ColonInName {
        @Idempotent(name = "a:b", key = "#id")
        public void run(String id) {}
    }

    // Parameter names are missing: https://github.com/spring-projects/spring-framework/issues/32117
    @Fails("-parameters")
    static class UnknownVariable {
        @Idempotent(name = "a", key = "#id", fingerprint = "#cents")
        public void run(String id, String other) {}
    }

    @Fails("uses no parameter")
    static class ConstantKey {
        @Idempotent(name = "a", key = "'#id'")
        public void run(String id, String other) {}
    }

    @Fails("needs a separator")
    static class NoSeparator {
        @Idempotent(name = "a", key = "#id + #other")
        public void run(String id, String other) {}
    }

    @Fails("nested +")
    static class NestedPlus {
        @Idempotent(name = "a", key = "(#id + ':' + #other).trim()")
        public void run(String id, String other) {}
    }

    @Fails("IdempotentResolver bean")
    static class NoResolver {
        @Idempotent(name = "a", key = "#id", resolver = "absent")
        public void run(String id) {}
    }

    @Fails("The key omits the parameter #p1")
    static class AmountIsNotCompared {
        @Idempotent(name = "a", key = "#id")
        public void run(String id, long cents) {}
    }

    @Fails("The key omits the parameter #p0 or a part of it")
    static class KeyHasOnlyAPart {
        record Order(String id, long cents) {}

        @Idempotent(name = "a", key = "#p0.id")
        public void run(Order order) {}
    }

    @Fails("The key omits the parameter #p0")
    static class NoteComparesNothing {
        @Idempotent(name = "a", key = "#id + ':' + #p2", note = "#cents")
        public void run(long cents, String id, String tenant) {}
    }

    @Fails("unknown variable #order")
    static class WrongNote {
        @Idempotent(name = "a", key = "#id", note = "#order")
        public void run(String id) {}
    }

    sealed interface Payment {
        record Paid(String receipt) implements Payment {}
    }

    @Fails("Jackson cannot create a io.idemd.spring.DeclarationsTest$Payment")
    static class ReturnsSealedInterface {
        @Idempotent(name = "a", key = "#id")
        public Payment run(String id) {
            return null;
        }
    }

    @Fails("would skip @PostAuthorize")
    @RestController
    static class AuthorizedAfterwards {
        @PostMapping
        @PostAuthorize("hasRole('PAYER')")
        @Idempotent(name = "a")
        public void run() {}
    }

    @Retention(RetentionPolicy.RUNTIME)
    @PostFilter("filterObject == authentication.name")
    @interface OnlyOwn {}

    @OnlyOwn
    interface Filtered {}

    @Fails("would skip @PostFilter")
    @RestController
    static class FilteredByItsInterface implements Filtered {
        @PostMapping
        @Idempotent(name = "a")
        public List<String> run() {
            return null;
        }
    }

    @Fails("would skip @AuthorizeReturnObject")
    @RestController
    static class AuthorizedInRendering {
        @PostMapping
        @AuthorizeReturnObject
        @Idempotent(name = "a")
        public Order run() {
            return null;
        }
    }

    @Fails("no request mapping")
    @RestController
    static class Unmapped {
        @Idempotent(name = "a", key = "#id")
        public void run(String id) {}
    }

    static class Unrelated {
        public int handle(String id, String note) {
            return 0;
        }
    }

    @Fails("Override the method")
    static class InheritsFromOutside extends Unrelated implements ProxiesTest.Handler<String> {}

    record Envelope<T>(T data) {}

    @Fails("no declared type")
    static class OpenEnvelope {
        @Idempotent(name = "a", key = "#id")
        public Envelope<?> run(String id) {
            return null;
        }
    }

    record Order(String id, List<String> items, LocalDateTime time, Envelope<byte[]> file) {}

    @Fails("DeclarationsTest$Order. Select a string")
    static class WholeObject {
        @Idempotent(name = "a", key = "#order.id", fingerprint = "#order")
        public void run(Order order) {}
    }

    @Fails("uses a java.util.List")
    static class ListInFingerprint {
        @Idempotent(name = "a", key = "#order.id", fingerprint = "#order?.items()")
        public void run(Order order) {}
    }

    @Fails("uses a byte[]")
    static class BytesInKey {
        @Idempotent(name = "a", key = "#order.id + ':' + #order.file.data")
        public void run(Order order) {}
    }

    @Fails("yields a java.time.LocalDateTime")
    static class LocalTime {
        @Idempotent(name = "a", key = "#order.id", createdAt = "#order.time")
        public void run(Order order) {}
    }

    @Fails("releaseStatus needs a controller")
    static class ServiceWithStatus {
        @Idempotent(name = "a", key = "#id", releaseStatus = 423)
        public void run(String id) {}
    }

    @Fails("A controller has a fixed hold")
    @RestController
    static class RenewingController {
        @PostMapping("/a")
        @Idempotent(name = "a", renewFor = "5m")
        public void run() {}
    }

    @Fails("createdAt needs the option keepUnresolved")
    @RestController
    static class ExpiringControllerWithCreatedAt {
        @PostMapping
        @Idempotent(name = "a", key = "#id", createdAt = "#time", keepUnresolved = "false")
        public void run(String id, long time) {}
    }

    @Fails("noEffectFor lists Exception")
    static class ServiceThatListsEverything {
        @Idempotent(name = "a", key = "#id", noEffectFor = Exception.class)
        public void run(String id) {}
    }

    @Fails("noEffectFor lists RuntimeException")
    @RestController
    static class ControllerThatListsEverything {
        @PostMapping
        @Idempotent(name = "a", noEffectFor = RuntimeException.class)
        public void run() {}
    }

    @Fails("needs a key")
    static class ServiceWithoutKey {
        @Idempotent(name = "a")
        public void run(String id) {}
    }

    @Fails("scope needs a controller")
    static class ServiceWithScope {
        @Idempotent(name = "a", key = "#id", scope = "#id")
        public void run(String id) {}
    }

    @Fails("repeatFor needs repeatable")
    static class OnlyRepeatFor {
        @Idempotent(name = "a", key = "#id", repeatFor = "1h")
        public void run(String id) {}
    }

    @Fails("repeatable needs the option keepUnresolved")
    @RestController
    static class ExpiringRepeats {
        @PostMapping
        @Idempotent(name = "a", repeatable = true, keepUnresolved = "false")
        public void run() {}
    }

    @Fails("@TransactionalEventListener")
    static class AfterCommit {
        @TransactionalEventListener
        @Idempotent(name = "a", key = "#id")
        public void run(String id) {}
    }

    @Fails("omits the body #p1")
    @RestController
    static class UnreadBody {
        @PostMapping
        @Idempotent(name = "a", key = "#id", fingerprint = "#id")
        public void run(String id, @RequestBody String body) {}
    }

    @Fails("omits the body #p1")
    @RestController
    static class UnreadEntity {
        @PostMapping
        @Idempotent(name = "a", key = "#id", fingerprint = "#id")
        public void run(String id, RequestEntity<String> entity) {}
    }

    @Fails("omits the body #p1")
    @RestController
    static class UnreadFiles {
        @PostMapping
        @Idempotent(name = "a", key = "#id", fingerprint = "#id")
        public void run(String id, List<MultipartFile> files) {}
    }
}
