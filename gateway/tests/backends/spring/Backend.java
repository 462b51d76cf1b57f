// A backend on Spring Boot. ../README.md describes it.
package backend;

import jakarta.servlet.http.HttpServletRequest;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Objects;
import java.util.UUID;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.*;

@EnableAutoConfiguration
@RestController
public class Backend {
    static final Path STATE = Path.of(System.getenv("STATE"));

    @GetMapping("/whoami")
    ResponseEntity<Void> whoami(@RequestHeader(defaultValue = "") String authorization) {
        String name = authorization.replaceFirst("^Bearer ", "");
        if (name.equals(authorization) || Files.exists(STATE.resolve("revoked-" + name))) {
            return ResponseEntity.status(401).build();
        }
        return ResponseEntity.ok().header("X-Principal", name).build();
    }

    @RequestMapping("/payments")
    ResponseEntity<String> payments(HttpServletRequest request, @RequestParam(defaultValue = "201") int status,
            @RequestParam(defaultValue = "0") int bytes, @RequestParam(defaultValue = ".") String until) throws Exception {
        String operation = Objects.toString(request.getHeader("Idempotency-Operation"), "");
        String line = operation + " " + new String(request.getInputStream().readAllBytes()) + "\n";
        Files.writeString(STATE.resolve("runs"), line, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        while (!Files.exists(STATE.resolve(until))) {
            Thread.sleep(5);
        }
        return ResponseEntity.status(status)
                .header("Content-Type", "text/plain;charset=UTF-8")
                .header("Location", "/payments/1")
                .header("ETag", "\"1\"")
                .header("Set-Cookie", "session=secret")
                .body(UUID.randomUUID() + " ".repeat(bytes));
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Backend.class, "--server.address=127.0.0.1", "--server.port=" + System.getenv("PORT"),
                "--server.tomcat.basedir=" + STATE, "--logging.level.root=error", "--spring.main.banner-mode=off");
    }
}
