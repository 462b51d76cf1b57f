package io.idemd.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.testing.Idemd;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class ReadmeTest {
    /** The starter's required dependencies. Boot 4 brings no Jackson 2. */
    private static final String REQUIRED =
            "classes|(idemd|lettuce|redis|netty|reactor|reactive|slf4j|logback|jul|commons-logging|jspecify|jakarta.annotation|jackson)-.*"
                    + "|spring-(core|jcl|beans|context|aop|expression|tx|boot|boot-autoconfigure|boot-jackson)-\\d.*"
                    + "|micrometer-(observation|commons)-.*";

    @Test
    void theExampleRunsWithoutOptionalDependencies(@TempDir Path directory) throws Exception {
        String classPath = Stream.of(System.getProperty("java.class.path").split(File.pathSeparator))
                .filter(entry -> new File(entry).getName().matches(REQUIRED))
                .filter(entry -> Contexts.IS_BOOT_3 || !entry.contains("jackson-databind-2"))
                .collect(Collectors.joining(File.pathSeparator, directory + File.pathSeparator, ""));
        Path source = Files.writeString(directory.resolve("Shop.java"), block("java"));
        assertThat(javax.tools.ToolProvider.getSystemJavaCompiler()
                        .run(
                                null,
                                null,
                                null,
                                "-parameters",
                                "-proc:none",
                                "-cp",
                                classPath,
                                "-d",
                                "" + directory,
                                "" + source))
                .isZero();

        try (var server = Idemd.server()) {
            Files.writeString(
                    directory.resolve("application.properties"),
                    block("properties")
                            .replace("redis://127.0.0.1:7379", server.urls().get(0)));
            Path output = directory.resolve("output");
            Process shop = new ProcessBuilder(
                            System.getProperty("java.home") + "/bin/java",
                            "-XX:+UseSerialGC",
                            "-XX:TieredStopAtLevel=1",
                            "-cp",
                            classPath,
                            "shop.Shop",
                            "--idemd.timeout=60s")
                    .redirectErrorStream(true)
                    .redirectOutput(output.toFile())
                    .start();
            try {
                assertThat(shop.waitFor(3, TimeUnit.MINUTES)).isTrue();
            } finally {
                shop.destroyForcibly();
            }
            assertThat(Files.readString(output)).contains(block("text")).doesNotContain("not eligible");
            assertThat(server.primary().ask("IDEM payments:charge:17 INSPECT")).contains("completed");
        }
    }

    private static String block(String language) throws IOException {
        return Files.readString(Path.of("README.md"))
                .split("```" + language + "\n")[1]
                .split("```")[0];
    }
}
