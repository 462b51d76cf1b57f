package io.idemd.spring;

import io.idemd.Codec;
import io.idemd.IdemException;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeSet;
import java.util.function.Consumer;
import org.springframework.util.ClassUtils;
import org.springframework.util.function.ThrowingBiFunction;
import org.springframework.util.function.ThrowingFunction;

/**
 * Encodes only a value that a replay restores. A bean that becomes a map, for example, would lose its JSON views.
 *
 * @param inspector converts a value by its runtime types to maps and lists, and reports the source of each JSON object
 */
record JsonCodec(
        String type,
        ThrowingFunction<Object, byte[]> writer,
        ThrowingFunction<byte[], Object> reader,
        ThrowingBiFunction<Object, Consumer<Object>, Object> inspector)
        implements Codec<Object> {
    private record Shape(Object json, List<String> classes) {}

    @Override
    public byte[] encode(Object value) throws Exception {
        byte[] bytes = writer.applyWithException(value);
        Shape original = shape(value);
        Shape replay;
        try {
            replay = shape(decode(bytes));
        } catch (Exception e) {
            throw IdemException.invalid(
                    "Jackson cannot restore " + type + ": " + e.getClass().getName());
        }
        if (!original.classes.equals(replay.classes)) {
            throw IdemException.invalid(
                    "a replay of %s would change the classes %s to %s; declare them, or use @JsonTypeInfo"
                            .formatted(type, new TreeSet<>(original.classes), new TreeSet<>(replay.classes)));
        }
        if (!Objects.equals(original.json, replay.json)) {
            throw IdemException.invalid(
                    "a replay of " + type + " would have other values; let Jackson set each property");
        }
        return bytes;
    }

    @Override
    public Object decode(byte[] bytes) throws Exception {
        return reader.applyWithException(bytes);
    }

    private Shape shape(Object value) throws Exception {
        var classes = new ArrayList<String>();
        Object json = inspector.applyWithException(value, source -> {
            if (source != null && !(source instanceof Map || source instanceof Map.Entry)) {
                classes.add(ClassUtils.getUserClass(source).getName());
            }
        });
        classes.sort(null);
        return new Shape(normalize(json), classes);
    }

    /** Ignores trailing zeros, and the order of elements, because a decoded set has another order. */
    private static Object normalize(Object json) {
        if (json instanceof Map<?, ?> object) {
            var members = new HashMap<Object, Object>(object);
            members.replaceAll((name, member) -> normalize(member));
            return members;
        }
        if (json instanceof List<?> array) {
            var counts = new HashMap<Object, Integer>();
            array.forEach(element -> counts.merge(normalize(element), 1, Integer::sum));
            return counts;
        }
        return json instanceof Number ? new BigDecimal(json.toString()).stripTrailingZeros() : json;
    }
}
