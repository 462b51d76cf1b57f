package idemhttp

import (
	"context"
	"encoding/hex"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"idemd.example/idemd"
	h "idemd.example/idemd/internal/harness"
)

var ada = Principal{AuthenticationType: "gateway", Subject: "ada"}

func connect(t *testing.T, server *h.Process) idemd.Store {
	store := h.Must(idemd.Open(server.URL(), idemd.WithTimeout(h.Patience)))
	t.Cleanup(func() { store.Close() })
	return store
}

func TestGatewaySharesKeys(t *testing.T) {
	t.Parallel()
	handler := respond(303, "paid", "Content-Type", "text/plain", "Location", "/receipt")
	backend, keyFile := httptest.NewServer(handler), h.KeyFile(t)
	defer backend.Close()
	for _, isEncrypted := range []bool{false, true} {
		server, address := h.Node(t).Ready(), h.Address()
		a := &app{store: connect(t, server), handler: handler}
		args := []string{"--listen", address, "--upstream", backend.URL, "--store", server.URL(), "--retry-for-ms", "100000",
			"--connect-timeout-ms", "100000", "--response-timeout-ms", "200000",
			"--namespace", "shop", "--scope", "fixed=acme", "--principal", "header=User", "--trusted-proxies", "127.0.0.0/8"}
		if isEncrypted {
			args, a.config.KeyRing = append(args, "--encryption-key-file", keyFile), h.Must(idemd.ReadKeyFile(keyFile))
		}
		h.Spawn(t, address, "idem-gateway", args...).Ready()
		start(t, a)
		gateway, direct := func(r *http.Request) { r.URL.Host = address }, func(*http.Request) {}
		for name, order := range map[string][]change{"a": {gateway, direct}, `"b\\"`: {direct, gateway}} {
			request := []change{key(name), target("/a/pay/%31?b=%2f&a"), header("Content-Type", "a/b"), header("X-Http-Method", "PUT")}
			a.expect("303 first paid", append(request, order[0])...)
			h.Equal(t, a.expect("303 replay paid", append(request, order[1])...).Header.Get("Location"), "/receipt")
		}
		// The problem documents are equal too.
		for _, wrong := range []change{key("a"), key("a b"), key(`""`), key("k", "k"), header("User"), header("Content-Type", "a/b", "a/b")} {
			a.expect(a.send(wrong, gateway).text, wrong)
		}
		h.Equal(t, strings.Contains(server.Ask("GET", a.once.StorageKey(ada, "acme", `b\`)), "paid"), !isEncrypted)
		h.Equal(t, a.runs.Load(), 1)
	}
}

func TestNoResponseIsSentBeforeItIsStored(t *testing.T) {
	t.Parallel()
	server, killed := h.Node(t).Ready(), make(chan struct{})
	var a *app
	a = (&app{store: connect(t, server), config: Config{ForwardKey: true, RetryFor: new(time.Duration)}, inner: layers{before(func(_ http.ResponseWriter, r *http.Request) {
		switch name := r.Header.Get("Idempotency-Key"); name {
		case "deleted":
			server.Ask("DEL", a.once.StorageKey(ada, "acme", name))
		case "rejected":
			server.Ask("SET", a.once.StorageKey(ada, "acme", name), "text")
		case "killed":
			server.Kill()
			close(killed)
		}
	})}}).build(t)
	a.expectProblem(500, completionRefused, key("deleted"))
	a.expectProblem(503, completionUnknown, key("rejected"))

	// https://github.com/chakchat/chakchat-backend/pull/4: the middleware tries only once to store the response.
	first := make(chan reply, 1)
	go func() { first <- a.send(key("killed")) }()
	<-killed
	h.Equal(t, a.expectProblem(503, storeUnavailable).Header.Get("Retry-After"), "1")
	h.Equal(t, len(first), 0)
	server.Start().Ready()
	a.expect("201 first ok")
	h.Equal(t, (<-first).text, "201 first ok")
	a.expect("201 replay ok", key("killed"))
}

func golden(name string) string { return h.Read("clients/rust-http/testdata/" + name) }

func TestHashesEqualTheVectors(t *testing.T) {
	type hashes struct{ key, fingerprint string }
	accept := func(namespace string, principal Principal, scope string, r *http.Request, headers http.Header) hashes {
		m := h.Must(New(&idemd.MemoryStore{}, namespace, func(*http.Request) Principal { return principal }, func(*http.Request) string { return scope }, Config{}))
		r.Header = headers
		op, _ := (&exchange{Middleware: m, r: r}).accept()
		return hashes{m.StorageKey(op.principal, op.scope, op.key), op.fingerprint}
	}
	headers := http.Header{"Idempotency-Key": {"8e03978e"}}
	post := func(target, body string) hashes {
		return accept("shop", Principal{"Bearer", "https://issuer.example", "ada"}, "acme", httptest.NewRequest("POST", target, strings.NewReader(body)), headers)
	}
	h.Equal(t, post("/", "").key, golden("storage-key-full.txt"))
	h.Equal(t, post("http://proxied/payments", "").fingerprint, golden("fingerprint-bare.hex"))
	headers.Set("Content-Type", "application/json")
	h.Equal(t, post("/payments?dry=1", `{"amount":5}`).fingerprint, golden("fingerprint-full.hex"))
	headers["X-Http-Method-Override"], headers["X-Http-Method"], headers["X-Method-Override"] = []string{"DELETE", "PATCH"}, []string{"put"}, []string{""}
	h.Equal(t, post("/payments?dry=1", `{"amount":5}`).fingerprint, golden("fingerprint-overrides.hex"))

	op := accept("n", Principal{Subject: "x"}, "é", httptest.NewRequest("DELETE", "/a%2Fb/?", strings.NewReader("\x00\xff\r\n")),
		http.Header{"Idempotency-Key": {`"\"\\"`}, "Content-Type": {""}})
	h.Equal(t, op.key, golden("storage-key-bytes.txt"))
	h.Equal(t, op.fingerprint, golden("fingerprint-bytes.hex"))
}

// idemctl computes the derived id from the record, so the id must depend on the fingerprint that the record has.
func TestDeriveAndOwnerMarkFollowTheRecord(t *testing.T) {
	t.Parallel()
	server, ring := h.Node(t).Ready(), h.Must(idemd.ReadKeyFile(h.KeyFile(t)))
	store, encrypted := connect(t, server), h.Vector[string]("encryption", "owner_mark")
	// expected derives an id from the record alone.
	expected := func(key string) string {
		fingerprint := regexp.MustCompile(`fingerprint (\w+)`).FindStringSubmatch(server.Ask("IDEM", key, "INSPECT"))[1]
		return h.Must(idemd.Operation{Key: key + "\x00" + fingerprint}.Derive("bank"))
	}
	start := func(config Config, mark string) *app {
		a := &app{store: store, config: config}
		a.handler = func(w http.ResponseWriter, r *http.Request) {
			key := a.once.StorageKey(ada, "acme", "k")
			h.Equal(t, h.Must(Derive(r.Context(), "bank")), expected(key))
			h.Contains(t, server.Ask("IDEM", key, "INSPECT"), "owner idemd1:"+mark+"http-")
			w.WriteHeader(http.StatusCreated)
		}
		return a.build(t)
	}
	start(Config{KeyPrefix: "plain:"}, "").expect("201 first ")
	start(Config{KeyPrefix: "encrypted:", KeyRing: ring}, encrypted).expect("201 first ")
}

func TestPlainRecordKeepsItsDerivedIDAfterAMigrationToAKeyRing(t *testing.T) {
	var ids []string
	derive := func(_ http.ResponseWriter, r *http.Request) { ids = append(ids, h.Must(Derive(r.Context(), "bank"))) }
	resolve := func(w http.ResponseWriter, r *http.Request, _ Abandoned) (idemd.Resolution, error) {
		derive(w, r)
		return idemd.RunAgain, nil
	}
	store, ring := &idemd.MemoryStore{}, h.Must(idemd.ReadKeyFile(h.KeyFile(t)))
	(&app{store: store, handler: derive}).build(t).send()
	store.Advance(time.Hour)
	(&app{store: store, handler: derive, config: Config{KeyRing: ring, AllowPlaintext: true, Resolve: resolve}}).build(t).send()
	h.Equal(t, ids, []string{ids[0], ids[0], ids[0]})
}

func TestEnvelopesEqualTheVectors(t *testing.T) {
	malformed := append(h.Vector[[]string]("replay_headers", "malformed"), "0100650000000000", "0100cc000000000161")
	for _, name := range []string{"full", "empty", "bytes"} {
		digits := golden("envelope-" + name + ".hex")
		_, p := decodeEnvelope(h.Must(hex.DecodeString(digits)))
		h.Equal(t, p, nil)
		for end := 0; end < len(digits); end += 2 {
			malformed = append(malformed, digits[:end])
		}
		malformed = append(malformed, digits+"00")
	}
	for _, digits := range malformed {
		_, p := decodeEnvelope(h.Must(hex.DecodeString(digits)))
		if digits == "" || strings.HasPrefix(digits, "01") {
			h.Equal(t, p, malformedEnvelope)
		} else {
			h.Equal(t, p, envelopeVersion)
		}
	}
	toHeader := func(pairs [][2]string) http.Header {
		header := http.Header{}
		for _, pair := range pairs {
			header.Add(pair[0], pair[1])
		}
		return header
	}
	for _, c := range h.Vector[[]struct {
		Names              []string
		Response, Replayed [][2]string
		Envelope           string
	}]("replay_headers", "cases") {
		config := Config{ReplayHeaders: c.Names}
		config.setDefaults()
		envelope := h.Must((&response{status: 201, header: toHeader(c.Response), body: []byte("ok")}).encode(config.ReplayHeaders))
		h.Equal(t, hex.EncodeToString(envelope), c.Envelope)
		replayed, _ := decodeEnvelope(envelope)
		h.Equal(t, replayed.header, toHeader(c.Replayed))
	}
}

func TestRecordsOfOtherLibraries(t *testing.T) {
	planted := func(envelope []byte) *app {
		a := new(app).build(t)
		fingerprint := hashFields(append([]any{"POST", "/pay/1", nil, nil, "ok"}, callerFields("shop", ada, "acme")...)...)
		h.Must(idemd.Run(t.Context(), a.once.executor, a.once.callKey(ada, "acme", "k"), fingerprint,
			func(context.Context) (idemd.Raw, error) { return envelope, nil }))
		return a
	}
	planted([]byte{formatVersion + 1}).expectProblem(500, envelopeVersion)
	marked := h.Must((&response{status: 200, header: http.Header{"Idemd-Error": {"1"}}}).encode([]string{"idemd-error"}))
	h.Equal(t, planted(marked).expect("200 replay ").Header.Get("Idemd-Error"), "")
}

type failingRing struct {
	idemd.KeyRing
	err error
}

func (r failingRing) Lookup(context.Context, string) ([]byte, error) { return make([]byte, 32), r.err }

func TestUnreadableResponseDoesNotRunAgain(t *testing.T) {
	for p, err := range map[*problem]error{keyDestroyed: idemd.ErrKeyDestroyed, keyUnavailable: io.EOF, undecryptable: nil} {
		a := (&app{config: Config{KeyRing: failingRing{h.Must(idemd.ReadKeyFile(h.KeyFile(t))), err}}}).build(t)
		a.expect("201 first ok")
		a.expectProblem(p.status, p)
	}
}

func TestNoGoroutineOutlivesClose(t *testing.T) {
	server, before := h.Node(t).Ready(), goleak.IgnoreCurrent()
	store := h.Must(idemd.Open(server.URL(), idemd.WithTimeout(h.Patience)))
	a := (&app{store: store, handler: func(w http.ResponseWriter, _ *http.Request) { server.Kill(); w.WriteHeader(200) }}).build(t)
	// The middleware would wait 30 s for COMPLETE.
	a.once.executor = h.Must(idemd.New(store, "shop:", idemd.WithHold(time.Hour), idemd.WithConfirmFor(time.Millisecond)))
	a.expectProblem(503, completionUnknown)
	h.Contains(t, a.once.Close(), "1 unfinished")
	h.Equal(t, store.Close(), nil)
	h.Equal(t, h.Leaks(before), nil)
}
