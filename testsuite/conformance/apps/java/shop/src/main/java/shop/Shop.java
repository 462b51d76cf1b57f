package shop;

import io.idemd.spring.IdemdAutoConfiguration;
import java.io.PrintStream;
import java.util.Map;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** The Spring MVC application of the HTTP cases. The README of the applications describes it. */
@SpringBootApplication(proxyBeanMethods = false)
public class Shop {
    static final boolean USES_IDEMD = System.getenv("IDEMD_URL") != null;

    public static void main(String[] arguments) {
        // The runner reads only the port from stdout.
        PrintStream stdout = System.out;
        System.setOut(System.err);

        var application = new SpringApplication(Shop.class);
        if (!USES_IDEMD) {
            application.setDefaultProperties(
                    Map.of("spring.autoconfigure.exclude", IdemdAutoConfiguration.class.getName()));
        }
        stdout.println("ready " + application.run(arguments).getEnvironment().getProperty("local.server.port"));
    }
}
