// The agent of the Go module. Build it from clients/go. ../README.md describes the protocol.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"idemd.example/idemd"
)

type fields = map[string]any

type request struct {
	ID, Executor  int64
	Do, Key, Name string
	Note, Outcome string
	Fingerprint   *string
	Value         any
	Operation     bool
	Resolver      bool
	NoEffectFor   string       `json:"no_effect_for"`
	IsListed      bool         `json:"is_listed"`
	ValueOnly     bool         `json:"value_only"`
	Retention     *json.Number `json:"retention_ms"`
	CreatedAt     *int64       `json:"created_at_ms"`
	Block         *json.Number `json:"block_ms"`
	Options       fields
	Store         struct {
		Kind       string
		URLs       []string
		Deployment *string
		Timeout    *json.Number `json:"timeout_ms"`
		TLS        *struct{ CA, Cert, Key string }
	}
}

// call is a request with its unread instructions.
type call struct {
	request
	instructions chan request
}

// executor has the counts that its tracer has made.
type executor struct {
	*idemd.Executor
	mu     sync.Mutex
	counts map[string]int
}

func (e *executor) trace(ctx context.Context, _ string) (context.Context, func(string, bool)) {
	return ctx, func(outcome string, _ bool) {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.counts[outcome]++
	}
}

var (
	executors, calls sync.Map
	output           = log.New(os.Stdout, "", 0)
	errRefused       = errors.New("the provider refused the request")
)

func main() {
	input := json.NewDecoder(os.Stdin)
	input.UseNumber()
	handlers := map[string]func(*call) error{
		"open": (*call).open, "run": (*call).run, "sweep": (*call).sweep, "count": (*call).count, "idle": (*call).idle, "digest": (*call).digest,
	}
	for {
		var r request
		if err := input.Decode(&r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		if handle, ok := handlers[r.Do]; ok {
			c := &call{r, make(chan request, 64)}
			calls.Store(r.ID, c)
			go func() {
				defer calls.Delete(r.ID)
				if err := handle(c); err != nil {
					c.print("error", describe(err))
				}
			}()
		} else if c, ok := calls.Load(r.ID); ok {
			c.(*call).instructions <- r
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func duration(ms any) time.Duration {
	return time.Duration(must(ms.(json.Number).Int64())) * time.Millisecond
}

func describe(err error) fields {
	failure := err.(*idemd.Error)
	described := fields{"kind": failure.Kind, "message": err.Error(), "value": failure.Value(), "retryable": idemd.IsRetryable(err)}
	if failure.Key != "" {
		described["key"] = failure.Key
	}
	if failure.Kind == idemd.ErrAbandoned {
		described["forgotten"] = failure.Forgotten
	}
	if failure.Kind == idemd.ErrPending {
		described["retry_after_ms"] = failure.RetryAfter.Milliseconds()
	}
	return described
}

func (c *call) print(event string, more fields) {
	more["id"], more["event"] = c.ID, event
	output.Printf("%s", must(json.Marshal(more)))
}

func (c *call) openStore() (*idemd.RedisStore, error) {
	var options []idemd.StoreOption
	if c.Store.Deployment != nil {
		options = append(options, idemd.WithDeployment(*c.Store.Deployment))
	}
	if c.Store.Timeout != nil {
		options = append(options, idemd.WithTimeout(duration(*c.Store.Timeout)))
	}
	if files := c.Store.TLS; files != nil {
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(files.CA)))
		if files.Cert != "" {
			config.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(files.Cert, files.Key))}
		}
		options = append(options, idemd.WithTLS(config))
	}
	switch c.Store.Kind {
	case "cluster":
		return idemd.OpenCluster("idem", c.Store.URLs, options...)
	case "shards":
		return idemd.OpenShards(c.Store.URLs, options...)
	}
	return idemd.Open(c.Store.URLs[0], options...)
}

func (c *call) open() error {
	store, err := c.openStore()
	if err != nil {
		return err
	}
	var options []idemd.Option
	for name, value := range c.Options {
		var d time.Duration
		if _, ok := value.(json.Number); ok {
			d = duration(value)
		}
		option := map[string]idemd.Option{
			"hold_ms":          idemd.WithHold(d),
			"retention_ms":     idemd.WithRetention(d),
			"max_retention_ms": idemd.WithMaxRetention(d),
			"retry_for_ms":     idemd.WithRetryFor(d),
			"wait_ms":          idemd.WithWait(d),
			"confirm_for_ms":   idemd.WithConfirmFor(d),
			"renew_for_ms":     idemd.WithRenewFor(d),
			"repeat_for_ms":    idemd.WithRepeatFor(d),
			"repeat_unlimited": idemd.WithRepeatFor(idemd.Forever),
			"repeatable":       idemd.Repeatable(),
			"abort_on_error":   idemd.WithAbortOnError(),
			"allow_plaintext":  idemd.WithAllowPlaintext(),
		}[name]
		if option != nil && value != nil && value != false {
			options = append(options, option)
		}
	}
	if keep, ok := c.Options["keep_unresolved"].(bool); ok {
		options = append(options, idemd.WithKeepUnresolved(keep))
	}
	if path, ok := c.Options["key_file"].(string); ok {
		ring, err := idemd.ReadKeyFile(path)
		if err != nil {
			return err
		}
		options = append(options, idemd.WithKeyRing(ring))
	}
	prefix, _ := c.Options["prefix"].(string)
	once := &executor{counts: map[string]int{}}
	once.Executor, err = idemd.New(store, prefix, append(options, idemd.WithTracer(once.trace))...)
	if err == nil {
		executors.Store(c.ID, once)
		c.print("opened", fields{})
	}
	return err
}

func (c *call) executor() *executor {
	found, _ := executors.Load(c.Executor)
	return found.(*executor)
}

func (c *call) count() error {
	once := c.executor()
	once.mu.Lock()
	defer once.mu.Unlock()
	c.print("count", fields{"value": once.counts[c.Outcome]})
	return nil
}

func (c *call) sweep() error {
	for report, err := range idemd.Sweep(context.Background(), c.executor().Executor, c.Name, c.resolve) {
		if err != nil {
			return err
		}
		swept := fields{"key": report.Key, "note": report.Note, "outcome": report.Outcome}
		switch report.Outcome {
		case idemd.SweepCompleted:
			swept["value"] = report.Value
		case idemd.SweepFailed:
			swept["message"] = report.Err.Error()
		}
		c.print("swept", swept)
	}
	c.print("done", fields{})
	return nil
}

func (c *call) idle() error {
	defer c.print("idle", fields{})
	return c.executor().Idle(context.Background())
}

func (c *call) digest() error {
	c.print("digest", fields{"value": must(idemd.Digest(c.Value))})
	return nil
}

func (c *call) run() (err error) {
	ctx, once, fingerprint := context.Background(), c.executor().Executor, idemd.NoFingerprint
	if c.Fingerprint != nil {
		fingerprint = *c.Fingerprint
	}
	options := []idemd.CallOption{idemd.WithName(c.Name), idemd.WithNote(c.Note)}
	if c.Retention != nil {
		options = append(options, idemd.WithRetention(duration(*c.Retention)))
	}
	if c.CreatedAt != nil {
		options = append(options, idemd.WithCreatedAt(time.UnixMilli(*c.CreatedAt)))
	}
	if c.NoEffectFor == "refused" {
		options = append(options, idemd.WithNoEffectFor(errRefused))
	}
	if c.Resolver {
		options = append(options, idemd.WithResolver(c.resolve))
	}
	work := func(ctx context.Context) (any, error) { return c.work(ctx, idemd.Operation{}, fields{}) }
	operate := func(ctx context.Context, op idemd.Operation) (any, error) {
		return c.work(ctx, op, fields{"key": op.Key, "fence": strconv.FormatInt(op.Fence, 10)})
	}
	var result any
	switch {
	case c.ValueOnly && c.Operation:
		result, err = idemd.RunOperation(ctx, once, c.Key, fingerprint, operate, options...)
	case c.ValueOnly:
		result, err = idemd.Run(ctx, once, c.Key, fingerprint, work, options...)
	case c.Operation:
		result, err = idemd.ExecuteOperation(ctx, once, c.Key, fingerprint, operate, options...)
	default:
		result, err = idemd.Execute(ctx, once, c.Key, fingerprint, work, options...)
	}
	if err != nil {
		return err
	}
	switch result := result.(type) {
	case idemd.Executed[any]:
		c.print("executed", fields{"value": result.Value, "stored": result.Stored})
	case idemd.Replayed[any]:
		c.print("replayed", fields{"value": result.Value})
	case idemd.Abandoned[any]:
		c.print("abandoned", fields{"owner": result.Owner, "forgotten": result.Forgotten})
	case idemd.Outcome[any]:
		c.print(result.String(), fields{})
	default:
		c.print("value", fields{"value": result})
	}
	return nil
}

func (c *call) resolve(_ context.Context, abandoned idemd.Attempt) (any, idemd.Resolution, error) {
	resolving := fields{
		"key": abandoned.Key, "owner": abandoned.Owner, "forgotten": abandoned.Forgotten, "derived": must(abandoned.Derive("bank")),
		"name": abandoned.Name, "note": abandoned.Note, "trace_id": abandoned.TraceID,
	}
	if !abandoned.CreatedAt.IsZero() {
		resolving["created_at_ms"] = abandoned.CreatedAt.UnixMilli()
	}
	c.print("resolving", resolving)
	next := <-c.instructions
	if next.Do == "refuse" {
		return nil, idemd.RunAgain, errRefused
	}
	return next.Value, map[string]idemd.Resolution{"return": idemd.Completed, "run_again": idemd.RunAgain}[next.Do], nil
}

func (c *call) nest(ctx context.Context, inner request) (any, error) {
	var options []idemd.CallOption
	if inner.IsListed {
		options = append(options, idemd.WithNoEffectFor(errRefused))
	}
	refuse := func(context.Context) (any, error) { return nil, errRefused }
	return idemd.Run(ctx, c.executor().Executor, inner.Key, idemd.NoFingerprint, refuse, options...)
}

func (c *call) work(ctx context.Context, op idemd.Operation, began fields) (any, error) {
	c.print("began", began)
	for ctx.Err() == nil {
		var next request
		select {
		case next = <-c.instructions:
		case <-ctx.Done():
		}
		if next.Block != nil {
			time.Sleep(duration(*next.Block))
		}
		switch next.Do {
		case "return":
			return next.Value, nil
		case "fail":
			return nil, errors.New("the provider failed")
		case "refuse":
			return nil, errRefused
		case "nest":
			return c.nest(ctx, next)
		case "no_effect":
			return nil, idemd.NoEffect(errors.New("the provider is unreachable"))
		case "derive":
			c.print("derived", fields{"value": must(op.Derive(next.Name))})
		}
	}
	if context.Cause(ctx) == idemd.ErrHoldLost {
		c.print("signalled", fields{})
	}
	return nil, ctx.Err()
}
