package idemd

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	h "idemd.example/idemd/internal/harness"
)

var patient = WithTimeout(h.Patience)

func connected(t *testing.T, store *RedisStore, options ...Option) *Executor {
	t.Cleanup(func() { store.Close() })
	return newExecutor(t, store, options...)
}

// newSite returns a server configuration with TLS and the documented users, and the options of the user payments.
func newSite(t *testing.T, certifiedIP string) (config string, options []StoreOption) {
	dir, roots := t.TempDir(), x509.NewCertPool()
	h.Must(exec.Command(h.Path("testsuite/clients/make-site"), dir, certifiedIP).Output())
	roots.AppendCertsFromPEM(h.Must(os.ReadFile(dir + "/ca.crt")))
	return dir + "/idemd.toml", []StoreOption{patient, WithLogin("payments", "CHANGE-payments"), WithTLS(&tls.Config{RootCAs: roots})}
}

// https://github.com/mitos-run/mitos/pull/240: concurrent duplicates both miss the key, and both run.
func TestDuplicatesRunOnceOnBoundedConnections(t *testing.T) {
	t.Parallel()
	server := h.Node(t).Ready()
	store := h.Must(Open(server.URL(), patient))
	e := connected(t, store, WithWait(h.Patience))
	var runs atomic.Int32
	var callers sync.WaitGroup
	for i := range 3 * connectionsMax {
		callers.Go(func() {
			value, err := Run(background, e, fmt.Sprint(i/3), NoFingerprint, func(context.Context) (int, error) { runs.Add(1); return i / 3, nil })
			h.Equal(t, []any{value, err}, []any{i / 3, nil})
		})
	}
	callers.Wait()
	h.Equal(t, runs.Load(), connectionsMax)
	h.Equal(t, len(store.pools[server.Address].idle) <= connectionsMax, true)
	store.Close()
	h.Until(t, func() bool { return strings.Contains(server.Ask("INFO", "clients"), "connected_clients:1\r") })
	is(t, try(e, "k", mustNotRun), ErrStore, errClosed)
}

func TestFirstCallAfterARestartSucceeds(t *testing.T) {
	t.Parallel()
	config, options := newSite(t, h.Host)
	address := h.Address()
	server := h.Node(t, "--config", config, "--tls-port", h.Port(address)).Ready()
	_, err := Open(server.URL(), options...)
	h.Contains(t, err, "rediss://")
	e := connected(t, h.Must(Open("rediss://"+address, options...)), WithRetryFor(0))
	for _, failures := range []int{0, 2 * connectionsMax} {
		// The server ends a TLS handshake after 5 s, so a stall can fail one round. A stale connection fails every round.
		h.Until(t, func() bool {
			h.Until(t, func() bool { return try(e, "k", returning(7)) == nil })
			h.Equal(t, server.Ask("ACL", "LOG"), "[]")
			server.Kill()
			for range failures {
				is(t, try(e, "k", mustNotRun), ErrStore)
			}
			server.Start().Ready()
			return try(e, "k", mustNotRun) == nil
		})
	}
}

func TestOnlyBeginAvoidsASilentConnection(t *testing.T) {
	t.Parallel()
	server := h.Node(t).Ready()
	store := h.Must(Open(server.URL(), patient))
	e := connected(t, store)
	is(t, try(e, "first", returning(7)), nil)
	pool := store.pools[server.Address]
	silent := pool.idle[0]

	silent.usedAt = time.Now().Add(-silenceMax - time.Second)
	h.Equal(t, state(e, "first"), "completed")
	h.Equal(t, slices.Contains(pool.idle, silent), true)

	silent.usedAt = time.Now().Add(-silenceMax - time.Second)
	is(t, try(e, "second", returning(7)), nil)
	h.Equal(t, slices.Contains(pool.idle, silent), false)
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(data []byte) (int, error) { return f(data) }

// https://github.com/redis/go-redis/issues/2556: cancellation does not end the wait for a reply.
func TestCancelledBeginReturnsAndFreesItsKey(t *testing.T) {
	t.Parallel()
	server, proxy := h.Node(t).Ready(), h.Must(net.Listen("tcp", h.Address()))
	var relays sync.WaitGroup
	t.Cleanup(func() { proxy.Close(); relays.Wait() })
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	relays.Go(func() {
		for client, err := proxy.Accept(); err == nil; client, err = proxy.Accept() {
			upstream := h.Must(net.Dial("tcp", server.Address))
			relays.Go(func() { io.Copy(upstream, client); upstream.Close(); client.Close() })
			lossy := writerFunc(func(reply []byte) (int, error) {
				if bytes.Contains(reply, []byte("acquired")) {
					cancel()
					return len(reply), nil
				}
				return client.Write(reply)
			})
			relays.Go(func() { io.Copy(lossy, upstream) })
		}
	})
	e := connected(t, h.Must(Open("redis://"+proxy.Addr().String(), WithTimeout(time.Hour))))
	_, err := Run(ctx, e, "k", NoFingerprint, mustNotRun)
	is(t, err, ErrStore, context.Canceled)
	is(t, e.Idle(background), nil)
	h.Equal(t, state(e, "k"), "missing")
}

// https://github.com/redis/go-redis/issues/2147: callers queue without limit behind a discovery that hangs.
func TestSilentNodesBlockNeitherCallersNorClose(t *testing.T) {
	before := goleak.IgnoreCurrent()
	silent := h.Must(net.Listen("tcp", h.Address()))
	defer silent.Close()
	store := h.Must(OpenShards([]string{"redis://" + silent.Addr().String()}, WithTimeout(time.Hour)))
	e := connected(t, store)
	ctx, cancel := context.WithCancel(background)
	var callers sync.WaitGroup
	for range 50 {
		callers.Go(func() {
			_, err := Run(ctx, e, "k", NoFingerprint, mustNotRun)
			is(t, err, ErrStore, context.Canceled)
		})
	}
	defer h.Must(silent.Accept()).Close()
	cancel()
	callers.Wait()
	is(t, errors.Join(e.Close(), store.Close()), nil)
	is(t, h.Leaks(before), nil)
}

func TestCertificateForAnotherNameIsRefused(t *testing.T) {
	t.Parallel()
	config, options := newSite(t, "192.0.2.1")
	address := h.Address()
	h.Node(t, "--config", config, "--tls-port", h.Port(address)).Ready()
	urls := []string{"rediss://" + address}
	for _, store := range []*RedisStore{h.Must(Open(urls[0], options...)), h.Must(OpenCluster("idem", urls, options...)), h.Must(OpenShards(urls, options...))} {
		e := connected(t, store, WithRetryFor(0))
		// The server ends a handshake after 5 s, so a stall can cause another error.
		h.Until(t, func() bool {
			return strings.Contains(try(e, "k", mustNotRun).Error(), "valid for 192.0.2.1, not "+h.Host)
		})
	}
	unchecked := h.Must(Open(urls[0], append(options, WithTLS(&tls.Config{InsecureSkipVerify: true}))...))
	is(t, try(connected(t, unchecked, WithRetryFor(h.Patience)), "k", returning(7)), nil)
}

func TestPasswordInThePlaceOfTheHostIsNotRepeated(t *testing.T) {
	for _, host := range []string{"a,password=Zq9x", "a&password=Zq9x", "app%3AZq9x%40a:1", "app:Zq9x:1"} {
		_, err := Open("redis://" + host)
		is(t, err, ErrInvalid)
		h.Equal(t, strings.Contains(fmt.Sprintf("%+v %#v", err, err), "Zq9x"), false)
	}
}

func TestClusterWithTLSAndIdentity(t *testing.T) {
	t.Parallel()
	config, options := newSite(t, h.Host)
	addresses := []string{h.Address(), h.Address(), h.Address()}
	var urls []string
	nodes := map[string]*h.Process{}
	for _, address := range addresses {
		urls = append(urls, "rediss://"+address)
		nodes[address] = h.Node(t, "--config", config, "--tls-port", h.Port(address), "--cluster-nodes", strings.Join(addresses, ","))
	}
	store := h.Must(OpenCluster("idem", urls, options...))
	e := connected(t, store, WithRetryFor(h.Patience))
	is(t, try(e, "k", func(context.Context) (int, error) {
		old := nodes[h.Must(store.primary(background, 0))]
		h.Until(t, func() bool {
			// The error reply of an abandoned switchover takes a whole failover timeout.
			old.AskWithin(2*time.Second, "FAILOVER")
			return strings.HasPrefix(old.Ask("ROLE"), "[slave")
		})
		return 7, nil
	}), nil)
	is(t, try(e, "k", mustNotRun), nil)
	for _, node := range nodes {
		h.Equal(t, node.Ready().Ask("ACL", "LOG"), "[]")
	}

	for word, option := range map[string]StoreOption{
		"certificate":               WithTLS(&tls.Config{RootCAs: x509.NewCertPool()}),
		"WRONGPASS":                 WithLogin("payments", "wrong"),
		"belongs to the deployment": WithDeployment(strings.Repeat("0", 32)),
	} {
		other := connected(t, h.Must(OpenCluster("idem", urls, append(options, option)...)), WithRetryFor(0))
		// A node that is still joining has another error.
		h.Until(t, func() bool { return strings.Contains(try(other, "new", mustNotRun).Error(), word) })
	}

	// Another deployment takes over an address. The store must not even ask it for the primary.
	for _, node := range nodes {
		node.Kill()
	}
	foreign := h.Node(t, "--config", config, "--tls-port", h.Port(addresses[0])).Ready()
	e = newExecutor(t, store, WithRetryFor(0))
	h.Until(t, func() bool { return strings.Contains(try(e, "k", mustNotRun).Error(), "belongs to the deployment") })
	stats := foreign.Ask("INFO", "commandstats")
	h.Contains(t, stats, "cmdstat_deployment")
	h.Equal(t, strings.Contains(stats, "cmdstat_sentinel") || strings.Contains(stats, "cmdstat_idem"), false)
}

func TestShardsWithTheDocumentedUser(t *testing.T) {
	t.Parallel()
	config, options := newSite(t, h.Host)
	address := h.Address()
	server := h.Node(t, "--config", config, "--tls-port", h.Port(address), "--shard", "yes").Ready()
	h.Until(t, func() bool {
		create := exec.Command(h.Program("idemctl"), "shards", "create", address, "--user", "tester", "--tls", "--cacert", filepath.Dir(config)+"/ca.crt")
		create.Env = []string{"REDISCLI_AUTH=tester"}
		output, err := create.CombinedOutput()
		t.Logf("%s", output)
		return err == nil
	})
	store := h.Must(OpenShards([]string{"rediss://" + address}, options...))
	e := connected(t, store, WithRetryFor(h.Patience))

	// The known primary is paused, and each caller's deadline is shorter than the store's timeout.
	silent := h.Must(net.Listen("tcp", h.Address()))
	defer silent.Close()
	store.routes.ranges = []slotRange{{0, slotCount - 1, silent.Addr().String()}}
	h.Until(t, func() bool {
		ctx, cancel := context.WithTimeout(background, 10*time.Millisecond)
		defer cancel()
		store.send(ctx, newCommand("IDEM", "payments:k", "INSPECT"))
		primary, _ := store.primary(ctx, slotOf("payments:k"))
		return primary == address
	})

	is(t, try(e, "k", returning(7)), nil)
	h.Equal(t, server.Ask("ACL", "LOG"), "[]")
	for _, key := range []string{"123456789", "a{b}c", "{}{a}", "{{a}}", "}a{", "é\xff"} {
		h.Equal(t, fmt.Sprint(slotOf(key)), server.Ask("CLUSTER", "KEYSLOT", key))
	}
	h.Equal(t, movedTo(&storeError{code: "MOVED", cause: errors.New("MOVED 1 ::1:7379")}), "[::1]:7379")
}

func TestCommandEndsBeforeALongerTimeout(t *testing.T) {
	silent := h.Must(net.Listen("tcp", h.Address()))
	defer silent.Close()
	store := h.Must(Open("redis://"+silent.Addr().String(), WithTimeout(time.Hour)))
	defer store.Close()
	_, err := store.send(background, newCommand("PING").until(time.Now().Add(50*time.Millisecond)))
	h.Equal(t, err != nil, true)
}
