package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.lettuce.core.SslOptions;
import java.io.IOException;
import java.net.URLDecoder;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The checked options of a RedisStore. No error quotes a URL, because any part of a wrong URL can be a password. */
final class Settings {
    /** java.net.URI rejects the underscores in the names of containers, and its errors quote the input. */
    private static final Pattern URL =
            Pattern.compile("(?<start>redis(?<tls>s)?://(?:(?<user>[^:@/?#\\s]*)(?::(?<password>[^@/?#\\s]*))?@)?)"
                    + "(?:(?<host>[\\w.-]+)|\\[(?<ipv6>[\\p{XDigit}:.]+)])(?::(?<port>\\d{1,5}))?(?:/0?)?");

    private static final String URL_RULE =
            "each of urls must be redis[s]://[[user]:password@]host[:port], with a percent-encoded login";

    final List<Address> seeds;
    final String clusterName;
    final boolean shards;
    final String deployment;
    final long timeoutMs;
    final boolean usesTls;
    final SslOptions ssl;
    /** The arguments of AUTH, or null. */
    final List<byte[]> login;

    Settings(RedisStore.Builder options) {
        clusterName = options.clusterName == null ? null : Check.filled("clusterName", options.clusterName);
        shards = options.shards;
        Check.that(!shards || clusterName == null, "shards excludes clusterName");
        deployment = options.deployment;
        Check.that(
                deployment == null || deployment.matches("[0-9a-f]{32}"),
                "deployment must be 32 lowercase hexadecimal digits");
        Duration usual = Duration.ofMillis(hasFailover() ? 2500 : 6000);
        timeoutMs = Check.millis("timeout", Objects.requireNonNullElse(options.timeout, usual), 1, 86_400_000);

        Check.that(!options.urls.isEmpty(), "urls must have at least one URL");
        Check.that(options.urls.size() == 1 || hasFailover(), "several urls need clusterName or shards");
        List<Matcher> urls = options.urls.stream()
                .map(url -> URL.matcher(String.valueOf(url)))
                .toList();
        Check.that(urls.stream().allMatch(Matcher::matches), URL_RULE);
        Matcher first = urls.get(0);
        Check.that(
                urls.stream().allMatch(url -> url.group("start").equals(first.group("start"))),
                "all urls must have the same scheme and login");
        seeds = urls.stream().map(Settings::address).toList();

        String username = either("username", options.username, first.group("user"));
        String password = either("password", options.password, first.group("password"));
        Check.that(username == null || password != null, "username, also in urls, needs a password");
        login = password == null ? null : Store.words(username == null ? "default" : username, password);

        usesTls = first.group("tls") != null;
        ssl = options.ssl;
        if (ssl != null) {
            Check.that(usesTls, "ssl needs urls that begin with rediss://");
            try {
                ssl.createSslContextBuilder().build();
            } catch (IOException | GeneralSecurityException | IllegalArgumentException e) {
                throw IdemException.invalid("ssl has an unusable certificate or key: " + e);
            }
        }
    }

    boolean hasFailover() {
        return shards || clusterName != null;
    }

    private static Address address(Matcher url) {
        int port = url.group("port") == null ? 6379 : Integer.parseInt(url.group("port"));
        Check.that(port >= 1 && port <= 65535, "each port in urls must be 1 to 65535");
        return new Address(Objects.requireNonNullElse(url.group("host"), url.group("ipv6")), port);
    }

    private static String either(String name, String option, String inUrl) {
        if (inUrl == null || inUrl.isEmpty()) {
            return option;
        }
        Check.that(option == null, name + " is also set in urls; remove one of them");
        try {
            return URLDecoder.decode(inUrl.replace("+", "%2B"), UTF_8);
        } catch (IllegalArgumentException e) {
            throw IdemException.invalid(URL_RULE);
        }
    }
}
