package io.idemd.spring;

import io.idemd.IdemException;
import io.idemd.IdemExecutor;
import io.idemd.RedisStore;
import io.idemd.Store;
import java.lang.reflect.RecordComponent;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.DataObjectPropertyName;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.boot.context.properties.bind.UnboundConfigurationPropertiesException;
import org.springframework.boot.context.properties.bind.handler.NoUnboundElementsBindHandler;
import org.springframework.boot.context.properties.source.ConfigurationProperty;
import org.springframework.core.env.Environment;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.util.Assert;

/**
 * The {@code idemd.*} properties.
 *
 * @param urls URLs of the server, or of the nodes of a cluster or of shards. Required without a Store bean.
 * @param prefix Prefix of all keys of this service, such as "payments:". Required.
 * @param clusterName Name of the cluster whose primary the library follows.
 * @param shards Whether the URLs belong to a deployment with shards.
 * @param username Name of the ACL user.
 * @param password Password of the ACL user.
 * @param deployment Expected deployment id. By default, the process pins the first id that it sees.
 * @param timeout Timeout of one command. The default is 6s for one server, and otherwise 2500ms.
 * @param ssl TLS settings.
 * @param http Settings of controllers.
 * @param hold Time for which the server turns duplicates away, from 1ms to the retention. The default is 60s, and 120s for a controller.
 * @param retention Time that the server keeps a result, from 1ms to max-retention. The default is 1d.
 * @param maxRetention Value of the server's idem-max-ttl-ms. The default is 7d.
 * @param keepUnresolved Whether a record without a result stays until it is resolved. By default, a method's record does, and a controller's expires once it has not been retried for seven days, or for its retention if that is longer.
 * @param renewFor Time for which the library renews the hold of a running method, up to the retention minus the hold. The default is 15m, or that limit. Controllers ignore this property.
 * @param retryFor Time for which a call repeats a failed BEGIN. The default is 15s.
 * @param waitFor Time for which a duplicate waits for the running attempt. The default is 0.
 * @param confirmFor Time for which a call, and the shutdown, wait for the reply to COMPLETE. The default is 30s.
 * @param keyFile Path of the key file that encrypts results. A KeyRing bean is the alternative.
 * @param allowPlaintext Whether to accept plain results during the migration to a key ring.
 */
@ConfigurationProperties("idemd")
record IdemdProperties(
        @DefaultValue List<String> urls,
        String prefix,
        String clusterName,
        boolean shards,
        String username,
        String password,
        String deployment,
        Duration timeout,
        @DefaultValue Ssl ssl,
        @DefaultValue Http http,
        Duration hold,
        Duration retention,
        Duration maxRetention,
        Boolean keepUnresolved,
        Duration renewFor,
        Duration retryFor,
        Duration waitFor,
        Duration confirmFor,
        String keyFile,
        boolean allowPlaintext) {

    /**
     * The TLS settings.
     *
     * @param bundle Name of the SSL bundle for rediss:// URLs.
     */
    record Ssl(String bundle) {}

    /**
     * The settings of controllers.
     *
     * @param profile With ietf, a reused key gets the status 422 instead of 409.
     * @param maxRequestBytes Largest request body that a controller without a fingerprint accepts, up to 1048576.
     * @param maxResponseBytes Largest response body to store, up to 1048576.
     * @param replayHeaders Response headers to store besides Content-Type, Content-Language, ETag, Last-Modified and Location.
     */
    record Http(
            @DefaultValue("standard") Profile profile,
            @DefaultValue("65536") int maxRequestBytes,
            @DefaultValue("65536") int maxResponseBytes,
            @DefaultValue List<String> replayHeaders) {
        private void check() {
            checkBytes("max-request-bytes", maxRequestBytes);
            checkBytes("max-response-bytes", maxResponseBytes);
            for (String name : storedHeaders()) {
                Assert.isTrue(
                        StoredResponse.mayHaveHeader(name),
                        "idemd.http.replay-headers has " + name + ", which is not a header that can be stored.");
            }
        }

        private static void checkBytes(String name, int bytes) {
            Assert.isTrue(
                    bytes >= 1 && bytes <= StoredResponse.BODY_BYTES_MAX,
                    "idemd.http." + name + " must be from 1 to 1048576.");
        }

        /** Returns the names in lower case, and in the order of the envelope. */
        List<String> storedHeaders() {
            return Stream.concat(StoredResponse.STORED.stream(), replayHeaders.stream())
                    .map(name -> name.toLowerCase(Locale.ROOT))
                    .distinct()
                    .toList();
        }
    }

    enum Profile {
        STANDARD,
        IETF
    }

    /** Binds without Boot's exceptions, whose report would print the value of "idemd.pasword". */
    static IdemdProperties bind(Environment environment) {
        // Kubernetes sets variables such as IDEMD_PORT for a service with the name idemd.
        var strict = new NoUnboundElementsBindHandler(
                BindHandler.DEFAULT,
                source -> !(source.getUnderlyingSource() instanceof SystemEnvironmentPropertySource));
        try {
            for (RecordComponent option : IdemdProperties.class.getRecordComponents()) {
                if (option.getType() == Duration.class) {
                    String name = "idemd." + DataObjectPropertyName.toDashedForm(option.getName());
                    Binder.get(environment).bind(name, String.class).ifBound(text -> requireUnit(name, text));
                }
            }
            var properties = Binder.get(environment).bindOrCreate("idemd", Bindable.of(IdemdProperties.class), strict);
            properties.http.check();
            return properties;
        } catch (org.springframework.boot.context.properties.bind.BindException e) {
            if (e.getCause() instanceof UnboundConfigurationPropertiesException unbound) {
                var names = unbound.getUnboundProperties().stream()
                        .map(ConfigurationProperty::getName)
                        .toList();
                throw new IllegalArgumentException("The properties " + names + " are unknown. Correct or remove them.");
            }
            throw new IllegalArgumentException(e.getName() + " must be a "
                    + e.getTarget().getType().toClass().getSimpleName() + ".");
        }
    }

    /** Boot would read a retention of 86400 as milliseconds, and a retry after two minutes would run again. */
    static void requireUnit(String name, String duration) {
        Assert.isTrue(!duration.strip().matches("\\+?0*[1-9]\\d*"), name + " needs a unit, as in 90s or 1d.");
    }

    RedisStore.Builder store() {
        var store = RedisStore.builder().urls(urls).shards(shards);
        ifSet(clusterName, store::clusterName);
        ifSet(username, store::username);
        ifSet(password, store::password);
        ifSet(deployment, store::deployment);
        ifSet(timeout, store::timeout);
        return store;
    }

    /** Returns a builder with the prefix, the times and keepUnresolved. */
    IdemExecutor.Builder executor(Store store) {
        var executor = IdemExecutor.builder(store, prefix);
        ifSet(keepUnresolved, executor::keepUnresolved);
        ifSet(hold, executor::hold);
        ifSet(retention, executor::retention);
        ifSet(maxRetention, executor::maxRetention);
        ifSet(renewFor, executor::renewFor);
        ifSet(retryFor, executor::retryFor);
        ifSet(waitFor, executor::waitFor);
        ifSet(confirmFor, executor::confirmFor);
        return executor;
    }

    /** Boot's PropertyMapper treats null differently in versions 3 and 4. */
    static <T> void ifSet(T value, Consumer<T> setter) {
        if (value != null) {
            setter.accept(value);
        }
    }

    /** Runs a builder of the core, and names the property of the first option in its error. */
    static <T> T build(Supplier<T> builder) {
        try {
            return builder.get();
        } catch (IdemException e) {
            String options = Arrays.stream(IdemdProperties.class.getRecordComponents())
                    .map(RecordComponent::getName)
                    .collect(Collectors.joining("|", "\\b(", ")\\b"));
            throw new IllegalArgumentException(Pattern.compile(options)
                    .matcher(e.getMessage())
                    .replaceFirst(option -> "idemd." + DataObjectPropertyName.toDashedForm(option.group())));
        }
    }

    /** Omits the password and the URLs, which can contain one. */
    @Override
    public String toString() {
        return "IdemdProperties[prefix=" + prefix + "]";
    }
}
