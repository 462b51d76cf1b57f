package orders;

import java.io.PrintStream;
import java.net.URI;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import shop.Security;

/** The Spring MVC application that follows the recipe. The README of the applications describes it. */
@SpringBootApplication(proxyBeanMethods = false)
@Import(Security.class)
public class Orders {
    public static void main(String[] arguments) {
        // The runner reads only the port from stdout.
        PrintStream stdout = System.out;
        System.setOut(System.err);
        var context = SpringApplication.run(Orders.class, arguments);
        stdout.println("ready " + context.getEnvironment().getProperty("local.server.port"));
    }

    @Bean
    JdbcClient database() {
        var url = URI.create(System.getenv("DATABASE_URL"));
        String address = "jdbc:postgresql://" + url.getHost() + ":" + url.getPort() + url.getPath();
        return JdbcClient.create(new DriverManagerDataSource(address, url.getUserInfo(), ""));
    }
}
