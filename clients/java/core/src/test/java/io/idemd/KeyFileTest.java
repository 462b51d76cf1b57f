package io.idemd;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.DynamicTest.dynamicTest;

import io.idemd.IdemException.Kind;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.io.TempDir;

/** Key files as editors and shells save them. */
class KeyFileTest {
    @TestFactory
    Stream<DynamicTest> theMarkSelectsTheEncoding(@TempDir Path directory) throws IOException {
        return Vectors.list("/encryption/saved_key_files").stream()
                .map(saved -> dynamicTest(saved.get("name"), () -> check(directory.resolve("keys"), saved)));
    }

    private static void check(Path file, Map<String, String> saved) throws IOException {
        Files.write(file, HexFormat.of().parseHex(saved.get("bytes")));
        if (saved.get("error") == null) {
            assertThat(KeyRing.fromFile(file).fingerprintSecret()).hasSize(32).containsOnly(0xab);
            return;
        }
        IdemException error = Fixture.fails(Kind.INVALID, () -> KeyRing.fromFile(file));
        assertThat(error).hasMessageContainingAll(file.toString(), saved.get("error"));
        assertThat(Fixture.trace(error)).doesNotContain("abab");
    }
}
