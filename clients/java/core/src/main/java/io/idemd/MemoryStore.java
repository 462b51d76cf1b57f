package io.idemd;

import static io.idemd.Marks.FORGOTTEN;
import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;

/**
 * A store for the tests of applications. It runs calls and sweeps as the server does, but only {@link #advance} moves its clock.
 * It has no horizon, so only an operation's age can make it forgotten.
 */
public final class MemoryStore extends Store {
    private static final long NO_HOLD = Long.MAX_VALUE;
    /** The deadline of a kept record, and the highest age. */
    private static final long LATEST_MS = (1L << 48) - 1;

    /** A sliding record outlasts its last retry by this time, or by its retention if that is longer. */
    private static final long IDLE_MS_MIN = Duration.ofDays(7).toMillis();
    /** A retry moves a sliding deadline at most this often. */
    private static final long SLIDE_MS = Duration.ofHours(1).toMillis();

    private static final int TOKEN_BYTES_MAX = 128;
    private static final String ARITY = "wrong number of arguments for IDEM";
    private static final String OPTIONS = "syntax error; expected HOLD hold_ms, KEEP, SLIDING, AGE age_ms,"
            + " REPEAT repeat_ms, RETRYABLE, FENCE, NAME name or NOTE note, each once";

    private final ReentrantLock lock = new ReentrantLock();
    /** All words are Latin-1 strings, which hold any bytes and compare by value. */
    private final Map<String, Entry> entries = new HashMap<>();
    /** The aborted records that permit another run of a late operation. No reply shows them. */
    private final Map<String, Entry> released = new HashMap<>();

    private final long ttlMsMax;
    private long now = System.currentTimeMillis();

    private static final class Entry {
        String fingerprint;
        String owner;
        String result;
        String name;
        String note;
        long deadline;
        long holdUntil;
        /** Null if the record was begun without KEEP, or is completed. */
        Kept kept;
    }

    private record Kept(long ttlMs, long createdMs, boolean followsRelease, boolean slides) {}

    /** The arguments of BEGIN. The time of a missing option is 0. */
    private record Begin(
            String fingerprint,
            String owner,
            long ttlMs,
            long holdMs,
            long ageMs,
            long repeatMs,
            String name,
            String note,
            Set<String> options) {
        Kept kept(long createdMs, boolean followsRelease) {
            return new Kept(ttlMs, createdMs, followsRelease, options.contains("SLIDING"));
        }
    }

    /** Creates an empty store that allows a retention of 7 days, as the server does by default. */
    public MemoryStore() {
        this(Duration.ofDays(7));
    }

    /**
     * Creates an empty store.
     *
     * @param maxRetention the server's {@code idem-max-ttl-ms}: 1 ms to 90 days
     */
    public MemoryStore(Duration maxRetention) {
        ttlMsMax = Check.millis("maxRetention", maxRetention, 1, Check.LONGEST_MS);
    }

    /**
     * Moves the store's clock, which ends holds and retentions. The executor's timers still use real time, and so
     * does the age from {@link Call#createdAt}. To test a late retry, also give its call an earlier creation time.
     *
     * @param time 0 to 9,000 days, in whole milliseconds
     */
    public void advance(Duration time) {
        lock.lock();
        try {
            now += Check.millis("time", time, 0, 100 * Check.LONGEST_MS);
            entries.values().removeIf(entry -> now >= entry.deadline);
            released.values().removeIf(entry -> now >= entry.deadline);
        } finally {
            lock.unlock();
        }
    }

    /** Removes all records, so that the next test can use the same keys. */
    public void clear() {
        lock.lock();
        try {
            entries.clear();
            released.clear();
        } finally {
            lock.unlock();
        }
    }

    /** Returns the owner of each record, by its key. */
    Map<String, String> owners() {
        lock.lock();
        try {
            Map<String, String> owners = new HashMap<>();
            entries.forEach((key, entry) -> owners.put(key, entry.owner));
            return owners;
        } finally {
            lock.unlock();
        }
    }

    /** Removes a record, whose key is one of {@link #owners}. No command does that to a completed record. */
    void remove(String key) {
        lock.lock();
        try {
            entries.remove(key);
        } finally {
            lock.unlock();
        }
    }

    /** Always succeeds. */
    @Override
    public void ping() {}

    /** Does nothing, so that a test can restart its application on the same records. */
    @Override
    public void close() {}

    @Override
    CompletableFuture<List<Object>> send(List<byte[]> arguments, BooleanSupplier onSend) {
        if (!onSend.getAsBoolean()) {
            return CompletableFuture.failedFuture(StoreFailure.unsent("the command was withdrawn"));
        }
        Queue<String> words = new ArrayDeque<>();
        arguments.forEach(word -> words.add(new String(word, ISO_8859_1)));
        lock.lock();
        try {
            return CompletableFuture.completedFuture(reply(run(words)));
        } catch (StoreFailure e) {
            return CompletableFuture.failedFuture(e);
        } finally {
            lock.unlock();
        }
    }

    /** All records are in memory anyway, so one page has them all. */
    @Override
    CompletableFuture<List<Object>> scan(int slot, byte[] cursor, String prefix, String name) {
        String keyStart = word(prefix);
        String selected = word(name);
        List<Object> records = new ArrayList<>();
        lock.lock();
        try {
            entries.forEach((key, entry) -> {
                if (key.startsWith(keyStart) && entry.name.equals(selected) && now >= entry.holdUntil) {
                    List<Object> fields = new ArrayList<>(List.of("key", key));
                    fields.addAll(inspect(entry));
                    records.add(reply(fields));
                }
            });
        } finally {
            lock.unlock();
        }
        return CompletableFuture.completedFuture(reply(List.of("0", records)));
    }

    private static String word(String text) {
        return new String(text.getBytes(UTF_8), ISO_8859_1);
    }

    private static List<Object> reply(List<?> items) {
        List<Object> reply = new ArrayList<>(items);
        reply.replaceAll(item -> item instanceof String text ? text.getBytes(ISO_8859_1) : item);
        return reply;
    }

    private List<?> run(Queue<String> words) {
        require(words.size() >= 2, ARITY);
        String key = words.remove();
        String action = words.remove().toUpperCase(Locale.ROOT);
        boolean hasArity = switch (action) {
            case "BEGIN" -> words.size() >= 3 && words.size() <= 17;
            case "COMPLETE" -> words.size() == 3;
            case "ABORT" -> words.size() == 2;
            case "EXTEND" -> words.size() == 4;
            case "INSPECT" -> words.isEmpty();
            default ->
                throw StoreFailure.refused("ERR unknown action; expected BEGIN, COMPLETE, ABORT, EXTEND or INSPECT");
        };
        require(hasArity, ARITY);
        Entry entry = entries.get(key);
        if (action.equals("INSPECT")) {
            return entry == null ? List.of() : inspect(entry);
        }
        String fingerprint = token("fingerprint", words.remove());
        String owner = token("owner", words.remove());
        if (action.equals("BEGIN")) {
            return begin(key, parseBegin(fingerprint, owner, words));
        }
        Entry own = entry != null && entry.fingerprint.equals(fingerprint) && entry.owner.equals(owner) ? entry : null;
        boolean succeeded = switch (action) {
            case "COMPLETE" -> complete(own, words.remove());
            case "EXTEND" -> extend(own, words.remove().toLowerCase(Locale.ROOT), words.remove());
            default -> abort(key, own);
        };
        return List.of(succeeded ? 1L : 0L);
    }

    private Begin parseBegin(String fingerprint, String owner, Queue<String> words) {
        long ttlMs = millis("ttl_ms", words.remove(), 1, ttlMsMax);
        long holdMs = 0;
        long ageMs = 0;
        long repeatMs = 0;
        String name = "";
        String note = "";
        Set<String> options = new HashSet<>();
        while (!words.isEmpty()) {
            String option = words.remove().toUpperCase(Locale.ROOT);
            require(options.add(option), OPTIONS);
            switch (option) {
                case "HOLD" -> holdMs = millis("hold_ms", words.poll(), 1, ttlMs);
                case "AGE" -> ageMs = millis("age_ms", words.poll(), 0, LATEST_MS);
                case "REPEAT" -> repeatMs = millis("repeat_ms", words.poll(), 1, LATEST_MS);
                case "NAME" -> name = present(words.poll());
                case "NOTE" -> note = present(words.poll());
                case "KEEP", "SLIDING", "RETRYABLE", "FENCE" -> {}
                default -> throw StoreFailure.refused("ERR " + OPTIONS);
            }
        }
        require(name.length() + note.length() <= Label.BYTES_MAX, "name and note must have at most 256 bytes together");
        require(options.contains("HOLD") || !options.contains("KEEP"), "syntax error; KEEP needs HOLD");
        require(options.contains("KEEP") || !options.contains("AGE"), "syntax error; AGE needs KEEP");
        require(options.contains("KEEP") || !options.contains("REPEAT"), "syntax error; REPEAT needs KEEP");
        require(options.contains("KEEP") || !options.contains("SLIDING"), "syntax error; SLIDING needs KEEP");
        boolean isOwnForgottenOwner = owner.length() == TOKEN_BYTES_MAX && owner.endsWith(FORGOTTEN);
        require(
                !options.contains("AGE") || !isOwnForgottenOwner,
                "with AGE, an owner that ends with -forgotten must have 1 to 127 bytes");
        return new Begin(fingerprint, owner, ttlMs, holdMs, ageMs, repeatMs, name, note, options);
    }

    private List<?> begin(String key, Begin begin) {
        require(key.length() <= 4096, "a new key must have at most 4096 bytes");
        Entry entry = entries.get(key);
        if (entry == null) {
            return create(key, begin);
        }
        if (!entry.fingerprint.equals(begin.fingerprint)) {
            return List.of("conflict");
        }
        if (entry.result != null) {
            return List.of("completed", entry.result);
        }
        if (entry.kept != null && entry.kept.slides && deadline(entry.kept) - SLIDE_MS > entry.deadline) {
            entry.deadline = deadline(entry.kept);
        }
        if (now >= entry.holdUntil && begin.options.contains("HOLD")) {
            return repeatOrReport(entry, begin);
        }
        boolean isRepeat =
                begin.options.contains("RETRYABLE") && entry.owner.equals(begin.owner) && now < entry.holdUntil;
        return isRepeat ? acquired(begin) : List.of("pending");
    }

    /** Answers a BEGIN that has found an abandoned record. */
    private List<?> repeatOrReport(Entry entry, Begin begin) {
        long createdMs = Math.min(Math.max(0, now - begin.ageMs), entry.kept == null ? now : entry.kept.createdMs);
        if (now - createdMs >= begin.repeatMs) {
            return abandoned(entry);
        }
        entry.owner = begin.owner;
        entry.holdUntil = now + begin.holdMs;
        entry.name = begin.name;
        entry.note = begin.note;
        entry.kept = begin.kept(createdMs, true);
        entry.deadline = deadline(entry.kept);
        return acquired(begin);
    }

    private List<?> create(String key, Begin begin) {
        Entry predecessor = released.remove(key);
        Entry entry = new Entry();
        entry.fingerprint = begin.fingerprint;
        entry.owner = begin.owner;
        entry.name = begin.name;
        entry.note = begin.note;
        entry.deadline = now + begin.ttlMs;
        entry.holdUntil = begin.options.contains("HOLD") ? now + begin.holdMs : NO_HOLD;
        entries.put(key, entry);
        if (!begin.options.contains("KEEP")) {
            return acquired(begin);
        }

        long createdMs = Math.max(0, now - begin.ageMs);
        if (predecessor != null) {
            createdMs = Math.min(createdMs, predecessor.kept.createdMs);
        }
        boolean mayRunAgain = predecessor != null && predecessor.fingerprint.equals(begin.fingerprint);
        if (begin.ageMs * 10 > begin.ttlMs * 9 && !mayRunAgain) {
            int stemBytes = Math.min(begin.owner.length(), TOKEN_BYTES_MAX - FORGOTTEN.length());
            entry.owner = begin.owner.substring(0, stemBytes) + FORGOTTEN;
            entry.holdUntil = now;
            entry.kept = new Kept(begin.ttlMs, createdMs, predecessor != null, false);
            return abandoned(entry);
        }
        entry.kept = begin.kept(createdMs, predecessor != null);
        entry.deadline = deadline(entry.kept);
        return acquired(begin);
    }

    private long deadline(Kept kept) {
        return kept.slides ? now + Math.max(kept.ttlMs, IDLE_MS_MIN) + SLIDE_MS : LATEST_MS;
    }

    private List<?> acquired(Begin begin) {
        return begin.options.contains("FENCE") ? List.of("acquired", Long.toString(now)) : List.of("acquired");
    }

    private static List<?> abandoned(Entry entry) {
        return List.of("abandoned", entry.owner, Long.toString(entry.holdUntil));
    }

    private boolean complete(Entry own, String result) {
        require(result.length() <= RESULT_BYTES_MAX, "result must have at most " + RESULT_BYTES_MAX + " bytes");
        if (own != null && own.result == null) {
            own.result = result;
            own.name = "";
            own.note = "";
            own.holdUntil = NO_HOLD;
            if (own.kept != null) {
                own.deadline = now + own.kept.ttlMs;
                own.kept = null;
            }
        }
        return own != null && own.result.equals(result);
    }

    private boolean abort(String key, Entry own) {
        if (own == null || own.result != null) {
            return false;
        }
        entries.remove(key);
        if (own.kept != null && (now >= own.holdUntil || own.kept.followsRelease)) {
            own.deadline = now + own.kept.ttlMs;
            released.put(key, own);
        }
        return true;
    }

    private boolean extend(Entry own, String kind, String time) {
        require(kind.equals("hold") || kind.equals("ttl"), "syntax error; expected HOLD hold_ms or TTL ttl_ms");
        long end = now + millis(kind + "_ms", time, 1, ttlMsMax);
        if (own == null || own.result != null) {
            return false;
        }
        if (kind.equals("ttl")) {
            if (own.kept == null) {
                own.deadline = Math.max(own.deadline, end);
            }
            return true;
        }
        if (now >= own.holdUntil || end > own.deadline) {
            return false;
        }
        own.holdUntil = Math.max(own.holdUntil, end);
        return true;
    }

    private List<?> inspect(Entry entry) {
        List<Object> fields = new ArrayList<>(List.of("state", entry.result == null ? "pending" : "completed"));
        Collections.addAll(fields, "fingerprint", entry.fingerprint, "owner", entry.owner);
        Collections.addAll(fields, "deadline_ms", entry.deadline, "ttl_ms", entry.deadline - now);
        Collections.addAll(fields, "result_bytes", entry.result == null ? 0L : entry.result.length());
        if (entry.holdUntil != NO_HOLD) {
            Collections.addAll(fields, "hold_until_ms", entry.holdUntil);
        }
        if (entry.kept != null) {
            Collections.addAll(fields, "created_ms", entry.kept.createdMs);
        }
        if (!entry.name.isEmpty()) {
            Collections.addAll(fields, "name", entry.name);
        }
        if (!entry.note.isEmpty()) {
            Collections.addAll(fields, "note", entry.note);
        }
        return fields;
    }

    private static String token(String name, String word) {
        require(!word.isEmpty() && word.length() <= TOKEN_BYTES_MAX, name + " must have 1 to 128 bytes");
        return word;
    }

    private static String present(String word) {
        require(word != null, ARITY);
        return word;
    }

    private static long millis(String name, String word, long min, long max) {
        require(
                present(word).matches("0|[1-9]\\d{0,17}") && Long.parseLong(word) >= min && Long.parseLong(word) <= max,
                "value is not an integer or out of range: " + name + " is " + min + " to " + max);
        return Long.parseLong(word);
    }

    private static void require(boolean condition, String message) {
        if (!condition) {
            throw StoreFailure.refused("ERR " + message);
        }
    }
}
