package io.idemd;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.testing.Idemd;
import java.io.IOException;
import java.nio.file.Files;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Queue;
import java.util.function.Function;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;

/** Runs the server's cases for IDEM on MemoryStore. protocol/testdata/contract/README.md has the format. */
class ContractTest {
    private static final String FILES =
            "abort age begin complete errors extend fence hold inspect keep label repeat restart results retryable";
    private static final String QUOTED = "\"([^\"]*)\"(?:\\*(\\d+))?";
    private static final Pattern OTHER_COMMAND = Pattern.compile("(?im)^\\w*> (?!IDEM\\b|EXISTS|PTTL|PING)");

    @TestFactory
    List<DynamicTest> memoryStore() throws IOException {
        List<DynamicTest> tests = new ArrayList<>();
        for (String name : FILES.split(" ")) {
            String file = Files.readString(Idemd.REPOSITORY.resolve("protocol/testdata/contract/" + name + ".case"));
            Stream.of(file.split("(?m)^== "))
                    .skip(1)
                    .filter(text -> !OTHER_COMMAND.matcher(text).find())
                    .map(text -> text.lines().toList())
                    .forEach(lines -> tests.add(DynamicTest.dynamicTest(lines.get(0), () -> run(lines))));
        }
        assertThat(tests).hasSizeGreaterThan(50);
        return tests;
    }

    private static void run(List<String> lines) {
        var store = new MemoryStore();
        Queue<Object> replies = new ArrayDeque<>();
        for (String line : lines.subList(1, lines.size())) {
            String[] parts = line.split(" ", 2);
            if (parts[0].endsWith(">")) {
                replies.add(send(
                        store,
                        find(QUOTED + "|\\S+", parts[1])
                                .map(ContractTest::bytes)
                                .toList()));
            } else if (parts[0].endsWith("<")) {
                Object reply = replies.remove();
                assertThat(matches(parts[1], reply))
                        .as("%s: %s, got %s", lines.get(0), line, reply)
                        .isTrue();
            } else if (parts[0].equals("until-expired")) {
                store.advance(Duration.ofMillis(Math.max(0, ttlMs(store, bytes(parts[1])))));
            } else {
                assertThat(line).matches("|restart|(#|ours-only|redis>=).*");
            }
        }
    }

    private static Object send(Store store, List<byte[]> words) {
        return switch (Store.text(words.get(0))) {
            case "PING" -> "+PONG";
            case "PTTL" -> ttlMs(store, words.get(1));
            case "EXISTS" ->
                words.stream().skip(1).filter(key -> ttlMs(store, key) > 0).count();
            default ->
                store.send(words.subList(1, words.size()), () -> true)
                        .<Object>thenApply(
                                reply -> reply.size() == 1 && reply.get(0) instanceof Long flag ? flag : reply)
                        .exceptionally(StoreFailure::of)
                        .join();
        };
    }

    private static long ttlMs(Store store, byte[] key) {
        List<Object> fields =
                store.send(Store.words(key, "INSPECT"), () -> true).join();
        return fields.isEmpty() ? -2 : (Long) fields.get(9);
    }

    private static boolean matches(String pattern, Object reply) {
        String rest = pattern.substring(1);
        return switch (pattern.charAt(0)) {
            case 'a' -> true;
            case 'n' -> reply.equals(List.of());
            case '+' -> reply.equals(pattern);
            case '-', '!' ->
                reply instanceof StoreFailure error
                        && Stream.of(rest.split("…")).allMatch(error.getMessage()::contains);
            case '"' -> reply instanceof byte[] bytes && Arrays.equals(bytes, bytes(pattern));
            case ':' -> {
                String[] range = rest.split("\\.\\.");
                yield reply instanceof Long n
                        && n >= Long.parseLong(range[0])
                        && n <= Long.parseLong(range[range.length - 1]);
            }
            default -> {
                List<String> items = find(QUOTED + "|:[-\\d.]+|any|nil", rest).toList();
                yield reply instanceof List<?> list
                        && list.size() == items.size()
                        && IntStream.range(0, items.size()).allMatch(at -> matches(items.get(at), list.get(at)));
            }
        };
    }

    private static Stream<String> find(String regex, String text) {
        return Pattern.compile(regex).matcher(text).results().map(MatchResult::group);
    }

    private static byte[] bytes(String word) {
        Matcher quoted = Pattern.compile(QUOTED).matcher(word);
        if (!quoted.matches()) {
            return word.getBytes(UTF_8);
        }
        Function<MatchResult, String> unescape =
                escape -> escape.group(1) == null ? "\\" : Character.toString(Integer.parseInt(escape.group(1), 16));
        String text = Pattern.compile("\\\\\\\\|\\\\x(..)")
                .matcher(quoted.group(1))
                .replaceAll(unescape.andThen(Matcher::quoteReplacement));
        return text.repeat(quoted.group(2) == null ? 1 : Integer.parseInt(quoted.group(2)))
                .getBytes(ISO_8859_1);
    }
}
