package io.idemd.spring;

import io.idemd.IdemException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Function;
import java.util.stream.IntStream;

/**
 * Compares a stored result with the JSON of its decoded value. After a rename, Jackson drops the old field and gives the
 * new one its default, so a stored decline would replay as a success.
 *
 * @param namesAt takes the JSON pointer of an object in the new JSON, and maps each name and alias that its class
 *     declares to the field's name. It returns null for an object that takes any key.
 */
record RenamedFields(Function<String, Map<String, String>> namesAt) {
    /** Both values consist of maps, lists and scalars. */
    void check(Object stored, Object written, String pointer) {
        if (stored instanceof Map<?, ?> old && written instanceof Map<?, ?> current) {
            checkObject(old, current, pointer);
        } else if (stored instanceof List<?> old && written instanceof List<?> current && !current.isEmpty()) {
            for (int index = 0; index < old.size(); index++) {
                int partner = partner(old.get(index), Math.min(index, current.size() - 1), current);
                check(old.get(index), current.get(partner), pointer + "/" + partner);
            }
        }
    }

    private void checkObject(Map<?, ?> stored, Map<?, ?> written, String pointer) {
        Map<String, String> names = namesAt.apply(pointer);
        var unknown = new ArrayList<String>();
        var missing = new ArrayList<Object>(written.keySet());
        stored.forEach((key, value) -> {
            String name = names == null || written.containsKey(key) ? (String) key : names.get(key);
            if (name == null) {
                unknown.add((String) key);
            } else {
                missing.remove(name);
                check(
                        value,
                        written.get(name),
                        pointer + "/" + name.replace("~", "~0").replace("/", "~1"));
            }
        });
        if (!unknown.isEmpty() && !missing.isEmpty()) {
            throw IdemException.invalid("the result has the unknown fields " + unknown + " and lacks " + missing
                    + "; after a rename, declare the old name with @JsonAlias");
        }
    }

    /** A decoded set has another order, and its elements can have different classes. */
    private static int partner(Object element, int sameIndex, List<?> written) {
        return IntStream.concat(IntStream.of(sameIndex), IntStream.range(0, written.size()))
                .filter(index -> agree(element, written.get(index)))
                .findFirst()
                .orElse(sameIndex);
    }

    /** Returns whether the shared strings of two objects are equal. The name of a subtype is such a string. */
    private static boolean agree(Object stored, Object written) {
        if (!(stored instanceof Map<?, ?> old)) {
            return true;
        }
        return written instanceof Map<?, ?> current
                && old.entrySet().stream()
                        .filter(field -> field.getValue() instanceof String && current.containsKey(field.getKey()))
                        .allMatch(field -> Objects.equals(field.getValue(), current.get(field.getKey())));
    }
}
