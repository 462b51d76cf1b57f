package io.idemd.spring;

import com.fasterxml.jackson.annotation.JacksonAnnotation;
import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonProperty;
import io.idemd.Codec;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.nio.charset.StandardCharsets;
import java.util.Collection;
import java.util.HashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.StringUtils;

/** Finds the faults of a result that its declared type shows. {@link JsonCodec} finds them only after the work. */
final class ResultTypes {
    /** Generic types can nest without an end. */
    private static final int MAX_PLACE_LENGTH = 200;

    private final Codec<Object> codec;
    private final Set<Field> seen = new HashSet<>();

    private ResultTypes(Codec<Object> codec) {
        this.codec = codec;
    }

    static void check(ResolvableType result, Codec<Object> codec) {
        new ResultTypes(codec).visit(result, "%s");
    }

    /** The place is a JSON document with %s for this type's value. The annotations of outer types thus apply. */
    private void visit(ResolvableType type, String place) {
        if (place.length() > MAX_PLACE_LENGTH) {
            return;
        }
        Class<?> raw = type.toClass();
        decodeSample(raw, place.formatted("{}"));
        if (type.isArray() || Collection.class.isAssignableFrom(raw)) {
            visit(type.isArray() ? type.getComponentType() : type.asCollection().getGeneric(), place.formatted("[%s]"));
        } else if (Map.class.isAssignableFrom(raw)) {
            visit(type.asMap().getGeneric(1), place.formatted("{\"1\":%s}"));
        } else if (raw == Optional.class) {
            visit(type.getGeneric(), place);
        } else if (!raw.isEnum() && raw.getClassLoader() != null) {
            ReflectionUtils.doWithFields(raw, field -> visitField(field, type, place));
        }
    }

    private void visitField(Field field, ResolvableType owner, String place) {
        if ((field.getModifiers() & (Modifier.STATIC | Modifier.TRANSIENT)) != 0
                || field.isAnnotationPresent(JsonIgnore.class)
                || !seen.add(field)) {
            return;
        }
        Assert.isTrue(
                !isOnlyFluent(field),
                "Jackson does not see the field %s of %s. Add @JsonProperty, or use a record."
                        .formatted(field.getName(), owner));
        var property = field.getAnnotation(JsonProperty.class);
        if (property == null || property.access() != JsonProperty.Access.READ_ONLY) {
            visit(ResolvableType.forField(field, owner), place.formatted("{\"" + field.getName() + "\":%s}"));
        } else {
            // A constructor may compute a final field from the other properties.
            Assert.isTrue(
                    Modifier.isFinal(field.getModifiers()) && !owner.toClass().isRecord(),
                    "A replay would lose the READ_ONLY property %s of %s. Return a class without it."
                            .formatted(field.getName(), owner));
        }
    }

    /** A caller reads such a field with id(), which Jackson takes for a getter only in a record. */
    private static boolean isOnlyFluent(Field field) {
        Class<?> owner = field.getDeclaringClass();
        Method accessor = ClassUtils.getMethodIfAvailable(owner, field.getName(), new Class<?>[0]);
        return accessor != null
                && !owner.isRecord()
                && owner.getClassLoader() != null
                && !Modifier.isPublic(field.getModifiers())
                && Stream.of("get", "is")
                        .noneMatch(verb -> ClassUtils.hasMethod(owner, verb + StringUtils.capitalize(field.getName())))
                && Stream.<AnnotatedElement>of(field, accessor, owner)
                        .noneMatch(part -> AnnotatedElementUtils.hasAnnotation(part, JacksonAnnotation.class));
    }

    private void decodeSample(Class<?> type, String sample) {
        try {
            codec.decode(sample.getBytes(StandardCharsets.UTF_8));
        } catch (Exception | AssertionError e) {
            // Both versions of Jackson blame a type with this name. Other errors blame the sample.
            if (e.getClass().getSimpleName().equals("InvalidDefinitionException")) {
                throw new IllegalArgumentException(
                        "Jackson cannot restore " + type.getName() + ". Give it a creator or @JsonTypeInfo.", e);
            }
        }
    }
}
