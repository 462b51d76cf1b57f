package io.idemd.spring;

import io.idemd.Codec;
import io.idemd.IdemException;
import java.io.IOException;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeSet;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import org.springframework.util.ClassUtils;

/**
 * Encodes only a value that a replay restores. A bean that becomes a map, for example, would lose its JSON views.
 */
record JsonCodec(String type, Mapper mapper) implements Codec<Object> {
    /** One version of Jackson, for one declared type. */
    interface Mapper {
        byte[] write(Object value) throws IOException;

        Object read(byte[] json) throws IOException;

        /** Returns maps, lists and scalars. */
        Object parse(byte[] json) throws IOException;

        /** Writes a value by its runtime types, and reports the source of each JSON object. */
        byte[] writeUndeclared(Object value, Consumer<Object> sources) throws IOException;

        /** Reports the pointer and the source of each JSON object that {@link #write} makes. */
        void locate(Object value, BiConsumer<String, Object> sources) throws IOException;

        /** Maps each name and alias that a class declares to the name of its field. */
        Map<String, String> names(Class<?> bean);
    }

    private record Shape(Object json, List<String> classes) {}

    @Override
    public byte[] encode(Object value) throws Exception {
        byte[] bytes = mapper.write(value);
        Shape original = shape(value);
        Shape replay;
        try {
            replay = shape(mapper.read(bytes));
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
        Object value = mapper.read(bytes);
        byte[] written = mapper.write(value);
        if (!Arrays.equals(bytes, written)) {
            var namesByClass = new HashMap<Class<?>, Map<String, String>>();
            var namesByPointer = new HashMap<String, Map<String, String>>();
            mapper.locate(value, (pointer, source) -> {
                if (isBean(source)) {
                    namesByPointer.put(pointer, namesByClass.computeIfAbsent(source.getClass(), mapper::names));
                }
            });
            new RenamedFields(namesByPointer::get).check(mapper.parse(bytes), mapper.parse(written), "");
        }
        return value;
    }

    private static boolean isBean(Object source) {
        return source != null && !(source instanceof Map || source instanceof Map.Entry);
    }

    private Shape shape(Object value) throws Exception {
        var classes = new ArrayList<String>();
        byte[] json = mapper.writeUndeclared(value, source -> {
            if (isBean(source)) {
                classes.add(ClassUtils.getUserClass(source).getName());
            }
        });
        classes.sort(null);
        return new Shape(normalize(mapper.parse(json)), classes);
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
