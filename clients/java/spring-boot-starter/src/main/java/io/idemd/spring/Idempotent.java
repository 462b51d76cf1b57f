package io.idemd.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs a bean's method once per key, and returns the stored result to each repeated call.
 *
 * <pre>
 * &#64;Idempotent(name = "charge", key = "#order.id", createdAt = "#order.createdAt",
 *         fingerprint = {"#order.cardToken", "#order.cents"})
 * public Receipt charge(Order order) { ... }
 * </pre>
 *
 * <p>A call without a result throws {@link io.idemd.IdemException}. The method's own exception
 * propagates unchanged, and the record stays pending. An exception that certainly had no effect is
 * listed in {@link #noEffectFor}, or is a {@link io.idemd.NoEffectException}, and frees the key.
 * If the method has run and another attempt has meanwhile taken its record, the call fails with
 * {@code SUPERSEDED}, because the effect may have happened twice.
 *
 * <p>The advice runs inside method security, validation and retries, and outside transactions. A
 * call inside an open transaction throws {@link
 * org.springframework.transaction.IllegalTransactionStateException}. A normal return after a
 * rollback throws {@link org.springframework.transaction.UnexpectedRollbackException}.
 *
 * <p>In a controller, each authenticated user has separate keys, and the result is the rendered
 * response. That includes an exception that the application renders with a 4xx status other than
 * 408 and 429.
 *
 * <p>The start fails for a method that the starter cannot cover, such as one whose result Jackson
 * cannot read back, or whose security rule a replay would skip.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface Idempotent {
    /**
     * Names the operation. The record's key depends on {@code idemd.prefix}, the name and the key. A renamed operation
     * therefore runs again. Unfinished records, observations and {@link IdempotentSweeper} know the operation by this
     * name. A controller adds its HTTP method and its pattern to it, as in {@code order POST /orders/{id}}.
     *
     * @return 1 to 64 characters of {@code A-Za-z0-9_.-}, unique in the application
     */
    String name();

    /**
     * Identifies one operation. The expression can use parameters ({@code #order}, {@code #p0}) and
     * beans. It can join values with separators, as in {@code #tenant + ':' + #id}. A null or empty
     * value fails the call. Only a controller has a default: the header {@code Idempotency-Key}.
     * In other methods, the prefix, the name and the key have at most 4096 bytes together.
     *
     * @return a SpEL expression that yields a string, a number, a UUID or an enum
     */
    String key() default "";

    /**
     * Describes one operation to resolvers and operators, for example by its order's number. The record keeps the note
     * until it is completed, and never encrypts it. A note fails the call with {@code INVALID} if it has more than 256
     * bytes of UTF-8 together with the name.
     *
     * @return a SpEL expression like that of {@link #key}; a null or empty value gives no note
     */
    String note() default "";

    /**
     * Whether a controller refuses a request without a key. Otherwise such a request runs unprotected.
     *
     * @return false while a live API still has clients without keys
     */
    boolean keyRequired() default true;

    /**
     * Selects the tenant of a controller's request, so that users with the same name have separate keys. Never take it
     * from a value that the client controls. After you add or change it, a retry of an earlier request runs again.
     *
     * @return a SpEL expression like that of {@link #key}, or a constant such as {@code 'shop'}
     */
    String scope() default "";

    /**
     * Lists the request's contents. A call with the same key but different contents fails with {@code CONFLICT}.
     *
     * <p>A controller always compares the method, the path and the parameters. Without this attribute, it also compares
     * the raw body, or the parts of an upload, up to {@code idemd.http.max-request-bytes}.
     *
     * <p>Any other method needs this attribute if its key omits one of its parameters, or a part of one as {@code
     * #order.id} does. Write {@code fingerprint = {}} if the key alone identifies the operation.
     *
     * @return SpEL expressions that each yield a string, a number, a UUID, an enum or null
     */
    String[] fingerprint() default "";

    /**
     * Gives the time at which the operation was created. Without it, a repeated call runs the method again if the
     * server has forgotten the record, as after the retention or a restore. With it, that call is abandoned instead.
     *
     * <p>The time is the same in each repeated call, so select a field of the payload. Null, or a time before 2001 or
     * over 60 s in the future, fails the call with {@code INVALID}, and a controller's request with 400. This
     * attribute needs {@link #keepUnresolved}.
     *
     * @return a SpEL expression that yields an {@code Instant}, an {@code OffsetDateTime}, a {@code ZonedDateTime}, a
     *     {@code Date}, or Unix milliseconds as a {@code long}
     * @see io.idemd.Call#createdAt
     */
    String createdAt() default "";

    /**
     * Overrides {@code idemd.keep-unresolved}: whether a record without a result stays until it is resolved. Otherwise
     * it expires with the retention, and a later retry runs the method again.
     *
     * <p>If neither is set, a method's record stays. A controller's record then stays until it has not been retried for
     * seven days, or for its retention if that is longer.
     *
     * @return {@code true}, {@code false} or a placeholder
     */
    String keepUnresolved() default "";

    /**
     * Lets a retry run the method again after the hold of a failed attempt, if that attempt was repeatable too. This
     * attribute needs {@link #keepUnresolved}.
     *
     * <p>A repeatable controller does not store a 408, 429 or 5xx. In a takeover, nothing frees the key, and only a 2xx
     * or a 402 is stored, because the earlier attempt may have taken effect. For the same reason, the client gets 409
     * instead of a 4xx that is not stored, except for 401, 408 and 429.
     *
     * @return true only if each effect is safe to repeat, such as a charge with the key from {@link Idempotency#derive}
     */
    boolean repeatable() default false;

    /**
     * Limits the age at which an operation is repeated, because providers forget their keys too. The resolver or an
     * operator decides about an older one. Keep the limit at least {@link #renewFor} and two holds below the time for
     * which the provider remembers a key. This attribute needs {@link #repeatable}.
     *
     * @return a duration or a placeholder, from 1 ms; {@code 23h} by default
     */
    String repeatFor() default "";

    /**
     * Names the bean that decides about an abandoned attempt. Without one, such a call fails.
     *
     * @return the name of a {@link IdempotentResolver} bean
     */
    String resolver() default "";

    /**
     * Lists the exceptions that prove that the whole method had no effect. Such an exception frees the key, and then
     * propagates unchanged. As in {@code rollbackFor}, subclasses match too.
     *
     * <p>In a repeat or after a lost hold, the key stays pending, and a method outside a controller fails with {@code
     * NO_EFFECT} or {@code HOLD_LOST}. An exception that has left a nested idempotent call frees nothing.
     *
     * <p>Causes do not match, because a database that refuses a connection after the charge has the same cause as a bank
     * that refuses one. The only exceptions are two wrappers that merely carry an IOException: {@code
     * UncheckedIOException}, and the {@code ResourceAccessException} of RestClient and RestTemplate. List {@code
     * ConnectException} for those clients, and never their wrapper, which also reports a timeout after the charge.
     *
     * @return classes that the method cannot throw after its first effect. The start fails for {@code Throwable}, {@code
     *     Exception}, {@code RuntimeException} and {@code Error}.
     */
    Class<? extends Throwable>[] noEffectFor() default {};

    /**
     * Lists the statuses after which a controller had no effect. Such a response frees the key and is not stored,
     * whether the method returns it or an exception handler renders it.
     *
     * @return statuses from 200 to 599
     */
    int[] releaseStatus() default {};

    /**
     * Whether the start fails if the method's own class calls it. The check reads bytecode, and cannot tell a call on
     * {@code this} from a call on an injected proxy.
     *
     * @return false only if each such call uses the proxy
     */
    boolean checkSelfCalls() default true;

    /**
     * Whether a success after a rollback fails the call. The check cannot tell a lost write from a transaction that the
     * method has repeated or does not need. A controller's status from 400 is not a success.
     *
     * @return false if the method handles its rollbacks itself
     */
    boolean checkRollbacks() default true;

    /**
     * Overrides {@code idemd.hold}: how long the server turns duplicates away after the last sign of life from the
     * method's process. If the hold ends while the method runs, the library interrupts its thread.
     *
     * @return a duration such as {@code 5m} or {@code ${charge.hold}}, from 1 ms to the retention
     */
    String hold() default "";

    /**
     * Overrides {@code idemd.retention}: how long the server keeps the result.
     *
     * @return a duration or a placeholder, from 1 ms to {@code idemd.max-retention}
     */
    String retention() default "";

    /**
     * Overrides {@code idemd.renew-for}: how long the library renews the hold while the method runs, by default for 15
     * minutes. A controller has a fixed hold, and refuses this attribute.
     *
     * @return a duration or a placeholder, from 0 to the retention minus the hold
     */
    String renewFor() default "";
}
