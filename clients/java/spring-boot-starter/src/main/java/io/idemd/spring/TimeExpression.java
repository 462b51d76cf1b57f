package io.idemd.spring;

import io.idemd.IdemException;
import java.lang.reflect.Method;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.time.ZonedDateTime;
import java.util.Date;
import java.util.List;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.util.Assert;

/** The expression of {@link Idempotent#createdAt}. */
final class TimeExpression {
    private static final List<Class<?>> ACCEPTED =
            List.of(Instant.class, OffsetDateTime.class, ZonedDateTime.class, Date.class, Long.class);

    private final KeyExpression expression;

    TimeExpression(String text, Method annotated, Class<?> beanType, BeanFactory beans) {
        expression = new KeyExpression(text, annotated, beanType, beans).checkInput();
        Assert.isTrue(!expression.isJoined(), "createdAt uses +. Select one time.");
        Class<?> declared = expression.declaredTypes().get(0);
        if (!DeclaredTypes.canBe(declared, ACCEPTED)) {
            throw wrongType(declared);
        }
    }

    /** Returns null if the value is null. */
    Instant evaluate(Object[] arguments) {
        Object value = expression.evaluateUnconverted(arguments);
        return switch (value) {
            case null -> null;
            case Instant instant -> instant;
            case OffsetDateTime time -> time.toInstant();
            case ZonedDateTime time -> time.toInstant();
            // java.sql.Date does not support toInstant.
            case Date date -> Instant.ofEpochMilli(date.getTime());
            case Long unixMs -> Instant.ofEpochMilli(unixMs);
            default -> throw wrongType(value.getClass());
        };
    }

    /** A LocalDateTime depends on the JVM's time zone, and an int can hold only seconds. */
    private IdemException wrongType(Class<?> type) {
        return IdemException.invalid(expression.describe("yields a " + type.getTypeName()
                + ". createdAt needs an Instant, an OffsetDateTime, a ZonedDateTime, a Date, or Unix ms as a long."));
    }
}
