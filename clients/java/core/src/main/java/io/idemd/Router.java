package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.idemd.Link.Verb;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.RejectedExecutionException;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import java.util.stream.Collectors;

/**
 * Finds the primary for a key. Lettuce's clients for Sentinel and clusters resend commands, so the router uses neither.
 *
 * <p>All state belongs to the event loop. A command must reach that thread anyway, so it takes no lock and no extra hop.
 */
final class Router {
    private static final byte[] BEGIN = "BEGIN".getBytes(UTF_8);
    private static final int REDIRECTS_MAX = 5;
    /** After this time without a primary, a search asks the next node too. */
    private static final long HEAD_START_MS = 100;

    /** The primaries by their first slot, and all nodes. A cluster has one primary for all slots. */
    private record Layout(NavigableMap<Integer, Address> primaries, Set<Address> nodes) {
        Layout() {
            this(new TreeMap<>(), new HashSet<>());
        }

        Address primary(int slot) {
            var range = primaries.floorEntry(slot);
            return range == null ? null : range.getValue();
        }

        /** Returns the first slot of each primary. */
        List<Integer> shards() {
            Map<Address, Integer> firstSlots = new LinkedHashMap<>();
            primaries.forEach((slot, primary) -> firstSlots.putIfAbsent(primary, slot));
            return List.copyOf(firstSlots.values());
        }
    }

    private final Settings settings;
    private final Transport transport;
    private final Map<Address, Link> links = new HashMap<>();
    /** The running searches, by the primary that they replace. A dead shard thus delays no other shard. */
    private final Map<Address, Search> searches = new HashMap<>();

    private final Set<CompletableFuture<?>> requests = new HashSet<>();
    /** A search replaces the layout and never changes it, so other threads may read it. */
    private volatile Layout layout = new Layout();

    private String deployment;
    private boolean isClosed;

    Router(Settings settings) {
        this.settings = settings;
        deployment = settings.deployment;
        transport = new Transport(settings);
    }

    CompletableFuture<List<Object>> send(int slot, Verb verb, List<byte[]> arguments, BooleanSupplier onSend) {
        return onLoop(() -> send(slot, verb, arguments, onSend, 0));
    }

    /** Reads the layout anew, because a scan has no key whose redirect would reveal a new shard or primary. */
    CompletableFuture<List<Integer>> shards() {
        return onLoop(() -> route(0, true).thenApply(link -> layout.shards()));
    }

    /** Returns null before the first search. */
    Address knownPrimary(int slot) {
        return layout.primary(slot);
    }

    CompletableFuture<Void> ping() {
        return onLoop(() -> ping(0).thenCompose(reply -> CompletableFuture.allOf(
                layout.shards().stream().skip(1).map(this::ping).toArray(CompletableFuture<?>[]::new))));
    }

    private CompletableFuture<List<Object>> ping(int slot) {
        return route(slot, false).thenCompose(link -> link.send(Verb.PING, List.of()));
    }

    void close() {
        Runnable failRequests = () -> {
            isClosed = true;
            List.copyOf(requests)
                    .forEach(each -> each.completeExceptionally(StoreFailure.unanswered("the RedisStore is closed")));
            links.values().forEach(Link::retire);
        };
        transport.loop.submit(failRequests).awaitUninterruptibly();
        transport.close();
    }

    private <T> CompletableFuture<T> onLoop(Supplier<CompletableFuture<T>> request) {
        var result = new CompletableFuture<T>();
        try {
            transport.loop.execute(() -> start(request, result));
        } catch (RejectedExecutionException e) {
            result.completeExceptionally(StoreFailure.closed());
        }
        return result;
    }

    private <T> void start(Supplier<CompletableFuture<T>> request, CompletableFuture<T> result) {
        requests.add(result);
        // thenCompose catches all that the request throws, so that no caller waits for ever.
        CompletableFuture.completedFuture(request).thenCompose(Supplier::get).whenComplete((value, error) -> {
            requests.remove(result);
            if (error == null) {
                result.complete(value);
            } else {
                result.completeExceptionally(error);
            }
        });
    }

    private CompletableFuture<List<Object>> send(
            int slot, Verb verb, List<byte[]> arguments, BooleanSupplier onSend, int redirects) {
        return route(slot, redirects > 0)
                .thenCompose(link -> replaceIfRisky(link, arguments))
                .exceptionally(error -> {
                    throw StoreFailure.of(error).beforeSending();
                })
                .thenCompose(link -> onSend.getAsBoolean()
                        ? link.send(verb, arguments)
                        : CompletableFuture.failedFuture(StoreFailure.unsent("the command was withdrawn")))
                .exceptionallyCompose(error -> {
                    // A node that replies MOVED has not run the command.
                    boolean hasMoved =
                            settings.shards && StoreFailure.of(error).code.equals("MOVED");
                    return hasMoved && redirects < REDIRECTS_MAX
                            ? send(slot, verb, arguments, onSend, redirects + 1)
                            : CompletableFuture.failedFuture(error);
                });
    }

    /** A lost BEGIN delays or fails its call, so it needs a connection that is known to work. The other commands are repeated. */
    private CompletableFuture<Link> replaceIfRisky(Link link, List<byte[]> arguments) {
        if (!Arrays.equals(arguments.get(1), BEGIN) || !link.isSilent()) {
            return link.ready;
        }
        link.retire();
        return link(link.address);
    }

    private CompletableFuture<Link> route(int slot, boolean hasMoved) {
        if (!settings.hasFailover() || isClosed) {
            return link(settings.seeds.get(0));
        }
        Address primary = layout.primary(slot);
        Search search = searches.get(primary);
        if (search == null) {
            Link link = links.get(primary);
            if (link != null && link.isAlive() && link.ready.isDone() && !hasMoved) {
                return link.ready;
            }
            search = new Search(slot, primary, hasMoved);
            searches.put(primary, search);
            search.askNext();
        }
        return search.end.thenCompose(found -> link(found.primary(slot)));
    }

    private CompletableFuture<Link> link(Address address) {
        if (isClosed) {
            return CompletableFuture.failedFuture(StoreFailure.closed());
        }
        if (address == null) {
            return CompletableFuture.failedFuture(StoreFailure.unsent(
                    settings.shards
                            ? "no shard has the key's slot"
                            : "the nodes know no primary of " + settings.clusterName
                                    + "; unless a failover is running or a pair lacks its replica,"
                                    + " check the nodes and clusterName"));
        }
        Link link = links.get(address);
        if (link == null || !link.isAlive()) {
            List<Link> dead =
                    links.values().stream().filter(each -> !each.isAlive()).toList();
            links.values().removeAll(dead);
            dead.forEach(Link::retire);
            link = new Link(transport, settings, address, id -> checkDeployment(address, id));
            links.put(address, link);
        }
        return link.ready;
    }

    private void checkDeployment(Address address, String id) {
        if (!id.matches("[0-9a-f]{32}")) {
            throw StoreFailure.unexpectedReply();
        }
        if (deployment == null) {
            deployment = id;
        } else if (!deployment.equals(id)) {
            throw StoreFailure.unsent(address + " belongs to the deployment " + id + ", not to " + deployment
                    + "; check the address and the server's data directory,"
                    + " or after a restore, restart this client with the new id");
        }
    }

    private CompletableFuture<Layout> readLayout(Link link) {
        Layout read = new Layout();
        if (!settings.shards) {
            return link.send(Verb.SENTINEL, Store.words("GET-MASTER-ADDR-BY-NAME", settings.clusterName))
                    .thenApply(reply -> {
                        if (reply.size() == 2) {
                            read.primaries.put(0, address(reply, link));
                            read.nodes.add(read.primary(0));
                        }
                        return read;
                    });
        }
        return link.send(Verb.CLUSTER, Store.words("SLOTS")).thenApply(reply -> {
            for (Object item : reply) {
                List<?> range = (List<?>) item;
                read.primaries.put(((Long) range.get(0)).intValue(), address((List<?>) range.get(2), link));
                range.stream().skip(2).forEach(node -> read.nodes.add(address((List<?>) node, link)));
            }
            return read;
        });
    }

    private static Address address(List<?> node, Link source) {
        String host = node.get(0) == null ? "" : Store.text(node.get(0));
        int port = node.get(1) instanceof Long number ? number.intValue() : Integer.parseInt(Store.text(node.get(1)));
        return new Address(host.isEmpty() ? source.address.host() : host, port);
    }

    /** Asks the nodes in a circle until one names a primary that replies. It never waits for a paused node. */
    private final class Search {
        final CompletableFuture<Layout> end = new CompletableFuture<>();

        private final int slot;
        private final Address former;
        private final List<Address> nodes;
        private final Map<Address, StoreFailure> failures = new HashMap<>();
        private final List<Future<?>> timers;
        private int questions;

        Search(int slot, Address former, boolean hasMoved) {
            this.slot = slot;
            this.former = former;
            Set<Address> known = new HashSet<>(settings.seeds);
            known.addAll(layout.nodes);
            nodes = new ArrayList<>(known);
            // One node's view can stay stale. A node that has redirected knows best, and a failed node least.
            Collections.shuffle(nodes);
            if (nodes.remove(former)) {
                nodes.add(hasMoved ? 0 : nodes.size(), former);
            }
            timers = List.of(
                    transport.limit(this::fail),
                    transport.loop.scheduleWithFixedDelay(this::askNext, HEAD_START_MS, HEAD_START_MS, MILLISECONDS));
        }

        void askNext() {
            Address node = nodes.get(questions++ % nodes.size());
            link(node)
                    .thenCompose(Router.this::readLayout)
                    .thenCompose(this::reachPrimary)
                    .whenComplete((found, error) -> {
                        if (end.isDone()) {
                            return;
                        }
                        if (error == null) {
                            layout = found;
                            stop();
                            end.complete(found);
                            return;
                        }
                        failures.put(node, StoreFailure.of(error));
                        if (failures.size() == nodes.size()) {
                            fail();
                        } else if (questions < nodes.size()) {
                            askNext();
                        }
                    });
        }

        private CompletableFuture<Layout> reachPrimary(Layout found) {
            // The first search serves all shards, so it must not depend on one of them.
            if (settings.shards && former == null && found.primary(slot) != null) {
                return CompletableFuture.completedFuture(found);
            }
            return link(found.primary(slot)).thenApply(link -> found);
        }

        private void fail() {
            stop();
            String reasons = nodes.stream()
                    .map(node -> failures.containsKey(node)
                            ? failures.get(node).getMessage()
                            : "the lookup at " + node + " timed out")
                    .distinct()
                    .sorted()
                    .collect(Collectors.joining("; "));
            // A wrong password fails a call at once, but only if every node rejects it.
            boolean isFinal = failures.size() == nodes.size()
                    && failures.values().stream()
                            .noneMatch(each -> each.beforeSending().allowsAnotherBegin());
            end.completeExceptionally(new StoreFailure("no primary found: " + reasons, isFinal ? "ERR" : "", false));
        }

        private void stop() {
            timers.forEach(timer -> timer.cancel(false));
            searches.remove(former);
        }
    }
}
