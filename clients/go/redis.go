package idemd

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
)

// RedisStore connects to an idemd server, a cluster or shards. It opens up to 100 connections to each node, on demand.
//
// It accepts no go-redis client of the application, because such a client resends commands.
type RedisStore struct {
	storeConfig

	ctx        context.Context // It ends with Close.
	stop       context.CancelFunc
	goroutines sync.WaitGroup

	mu         sync.Mutex
	pinned     string           // the deployment id
	pools      map[string]*pool // by address
	routes     routes
	health     map[string]health // by address
	search     *search           // the running search for primaries, if any
	searchedAt time.Time
}

// storeConfig is constant after open.
type storeConfig struct {
	seeds       []string
	clusterName string
	sharded     bool
	username    string
	password    secret
	database    int
	tls         *tls.Config
	timeout     time.Duration
	deployment  string
}

// StoreOption configures a [RedisStore].
type StoreOption func(*storeConfig) error

// WithLogin sets the user and the password, which then need no escaping. It overrides the login in the URLs.
func WithLogin(username, password string) StoreOption {
	return func(s *storeConfig) error {
		s.username, s.password = username, newSecret(password)
		return nil
	}
}

// WithTLS sets the CAs and the client certificate. It needs rediss:// URLs. The default trusts the system's CAs.
//
// Save PEM files without a byte order mark. Go's parsers skip a certificate that follows one, and may report no error.
func WithTLS(config *tls.Config) StoreOption {
	return func(s *storeConfig) error {
		if config == nil || s.tls == nil {
			return invalid("WithTLS needs a configuration and rediss:// URLs")
		}
		s.tls = config.Clone()
		return nil
	}
}

var deploymentPattern = regexp.MustCompile(`^[0-9a-f]{32}$`)

// WithDeployment sets the id that each node must have: 32 lowercase hexadecimal digits, as "idemctl status" prints them.
// Another deployment would run every operation again. By default, the store pins the first id that it sees.
func WithDeployment(id string) StoreOption {
	return func(s *storeConfig) error {
		if !deploymentPattern.MatchString(id) {
			return invalid("WithDeployment needs a deployment id of 32 lowercase hexadecimal digits")
		}
		s.deployment = id
		return nil
	}
}

// WithTimeout limits each command, each connect and each search for a primary: whole milliseconds from 1 ms to 7 days.
// The default is 6 s for a server, and 2.5 s for a cluster or shards.
func WithTimeout(d time.Duration) StoreOption {
	return func(s *storeConfig) error {
		s.timeout = d
		if err := checkRange("WithTimeout", d, time.Millisecond, week, ""); err != nil {
			return err
		}
		return nil
	}
}

// Open returns a store for one server. It opens no connection, so its only error is [ErrInvalid].
//
// The URL is redis://[user:password@]host[:port][/database], or rediss:// for TLS. The default port is 6379.
func Open(url string, options ...StoreOption) (*RedisStore, error) {
	return open(storeConfig{timeout: 6 * time.Second}, []string{url}, options)
}

// By default, a cluster replaces a paused primary after 2 s.
const failoverTimeout = 2500 * time.Millisecond

// OpenCluster is like [Open], and follows the primary of the cluster with this cluster-name.
// List every node. The URLs may differ only in host and port.
func OpenCluster(name string, urls []string, options ...StoreOption) (*RedisStore, error) {
	if name == "" {
		return nil, invalid("the cluster's name is empty; pass the nodes' cluster-name")
	}
	return open(storeConfig{clusterName: name, timeout: failoverTimeout}, urls, options)
}

// OpenShards is like [Open], and sends each key to the primary of its shard.
// List several nodes. The URLs may differ only in host and port.
func OpenShards(urls []string, options ...StoreOption) (*RedisStore, error) {
	return open(storeConfig{sharded: true, timeout: failoverTimeout}, urls, options)
}

func open(config storeConfig, urls []string, options []StoreOption) (*RedisStore, error) {
	if err := config.parseURLs(urls); err != nil {
		return nil, err
	}
	for _, option := range options {
		if err := option(&config); err != nil {
			return nil, err
		}
	}
	s := &RedisStore{storeConfig: config, pinned: config.deployment, pools: map[string]*pool{}, health: map[string]health{}}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s, nil
}

// An unescaped /, ? or # would move a part of the password into the address.
var urlPattern = regexp.MustCompile(`^rediss?://[^/?#]+(/\d{0,4})?$`)

// Errors name the host, and net/url would take "host,password=secret" for one.
var hostPattern = regexp.MustCompile(`^([\w.-]+|\[.+\])(:\d*)?$`)

// parseURLs drops the errors of net/url, because they quote the password.
func (s *storeConfig) parseURLs(urls []string) *Error {
	if len(urls) == 0 {
		return invalid("the list of URLs is empty")
	}
	var first *url.URL
	for i, text := range urls {
		u, err := url.Parse(text)
		if err != nil || !urlPattern.MatchString(text) || !hostPattern.MatchString(u.Host) {
			return invalid("URL %d is not redis[s]://[user:password@]host[:port][/database]; percent-encode the password, or use WithLogin", i+1)
		}
		first = cmp.Or(first, u)
		if u.Scheme != first.Scheme || u.User.String() != first.User.String() || u.Path != first.Path {
			return invalid("URL %d has another scheme, login or database than URL 1", i+1)
		}
		s.seeds = append(s.seeds, net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "6379")))
	}
	password, _ := first.User.Password()
	s.username, s.password = first.User.Username(), newSecret(password)
	s.database, _ = strconv.Atoi(strings.TrimPrefix(first.Path, "/")) // An empty path selects 0.
	if first.Scheme == "rediss" {
		s.tls = &tls.Config{}
	}
	return nil
}

// String lists the configured addresses.
func (s *RedisStore) String() string { return "idemd at " + strings.Join(s.seeds, ", ") }

// Close stops the store's goroutines and closes its connections. A running command closes its connection when it ends.
// Close the executors first. The error is always nil.
func (s *RedisStore) Close() error {
	s.mu.Lock()
	s.stop()
	for _, p := range s.pools {
		p.close()
	}
	s.mu.Unlock()
	s.goroutines.Wait()
	return nil
}

func (s *RedisStore) hasFailover() bool { return s.sharded || s.clusterName != "" }

// limit applies the command's end, unless the timeouts for a search, a connect, a write and a read come first.
// A context with a timer costs a twentieth of a call's CPU time.
func (s *RedisStore) limit(ctx context.Context, c command) (context.Context, context.CancelFunc) {
	if c.end.IsZero() || time.Until(c.end) > 4*s.timeout {
		return ctx, func() {}
	}
	return context.WithDeadline(ctx, c.end)
}

func (s *RedisStore) send(ctx context.Context, c command) (any, error) {
	ctx, cancel := s.limit(ctx, c)
	defer cancel()
	if !s.hasFailover() {
		return s.sendTo(ctx, s.seeds[0], c)
	}
	var slot int64
	if s.sharded {
		slot = c.slot()
	}
	address, err := s.primary(ctx, slot)
	if err != nil {
		return nil, err
	}
	const redirectsMax = 5
	for redirects := 0; ; redirects++ {
		reply, err := s.sendTo(ctx, address, c)
		if !needsReconnect(err) {
			return reply, err
		}
		if ctx.Err() != nil {
			s.report(address, doubtful)
			return nil, err
		}
		s.report(address, broken)
		// A node that replies MOVED has not run the command.
		if address = movedTo(err); address == "" || !s.sharded || redirects == redirectsMax {
			return nil, err
		}
		ctx, cancel = s.limit(ctx, c)
		defer cancel()
	}
}

func (s *RedisStore) sendTo(ctx context.Context, address string, c command) (any, error) {
	s.mu.Lock()
	if s.ctx.Err() != nil {
		s.mu.Unlock()
		return nil, errClosed
	}
	p := s.pools[address]
	if p == nil {
		p = &pool{store: s, address: address, turns: make(chan struct{}, connectionsMax)}
		s.pools[address] = p
	}
	s.mu.Unlock()
	return p.send(ctx, c)
}
