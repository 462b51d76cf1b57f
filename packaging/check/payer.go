// The pods that packaging/check/chart runs beside the chart.
//
//	payer provider       hands out orders, and keeps a ledger of the charges. It deduplicates nothing.
//	payer pay            pays those orders through idemd, until SIGTERM
//	payer send WORD…     sends a command to each node, and prints the replies
//	payer fill           begins operations until one fails, and prints their number and the error
package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log"
	random "math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"idemd.example/idemd"
)

const pause = 20 * time.Millisecond

func main() {
	switch os.Args[1] {
	case "provider":
		provide()
	case "pay":
		pay()
	case "send":
		send(os.Args[2:])
	case "fill":
		fill()
	}
}

type order struct {
	ID        int
	CreatedAt time.Time
	// Receipts has one entry per charge.
	Receipts []string
	// Lookups counts the questions of the resolver.
	Lookups int
}

type ledger struct {
	Orders []*order
	// Calls counts the successful calls.
	Calls int
	// GatewayCalls counts the requests that the gateway has answered and replayed.
	GatewayCalls int
	Failures     []string
	// WrongReceipts has the calls that returned another receipt than that of the order's first charge.
	WrongReceipts []string
	// Due has the orders that a sweep has not paid yet. A sweep creates no order.
	Due []int
}

func provide() {
	var mutex sync.Mutex
	var book ledger
	handle := func(path string, answer func(*order, url.Values) any) {
		http.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			mutex.Lock()
			defer mutex.Unlock()
			var subject *order
			if id, err := strconv.Atoi(r.FormValue("order")); err == nil {
				subject = book.Orders[id]
			}
			check(json.NewEncoder(w).Encode(answer(subject, r.Form)))
		})
	}
	handle("/next", func(*order, url.Values) any {
		if len(book.Due) > 0 {
			book.Due = append(book.Due[1:], book.Due[0])
			return book.Orders[book.Due[0]]
		}
		if len(book.Orders) > 0 && random.IntN(4) > 0 {
			return book.Orders[random.IntN(len(book.Orders))]
		}
		book.Orders = append(book.Orders, &order{ID: len(book.Orders), CreatedAt: time.Now()})
		return book.Orders[len(book.Orders)-1]
	})
	handle("/charge", func(o *order, _ url.Values) any {
		o.Receipts = append(o.Receipts, rand.Text())
		return o.Receipts[len(o.Receipts)-1]
	})
	handle("/lookup", func(o *order, _ url.Values) any {
		o.Lookups++
		return o.Receipts
	})
	handle("/paid", func(o *order, form url.Values) any {
		if len(o.Receipts) == 0 || o.Receipts[0] != form.Get("receipt") {
			book.WrongReceipts = append(book.WrongReceipts, form.Encode())
		}
		if len(book.Due) > 0 && book.Due[0] == o.ID {
			book.Due = book.Due[1:]
		}
		book.Calls++
		return nil
	})
	handle("/replayed", func(*order, url.Values) any { book.GatewayCalls++; return nil })
	handle("/failed", func(_ *order, form url.Values) any {
		book.Failures = append(book.Failures, time.Now().Format(time.TimeOnly)+" "+form.Get("error"))
		return nil
	})
	handle("/sweep", func(*order, url.Values) any {
		for _, o := range book.Orders {
			book.Due = append(book.Due, o.ID)
		}
		return nil
	})
	handle("/ledger", func(*order, url.Values) any { return book })
	handle("/reset", func(*order, url.Values) any { book = ledger{}; return nil })
	// The gateway's backend. Only a replay repeats a response.
	handle("/unique", func(*order, url.Values) any { return rand.Text() })
	// The gateway's auth-url. Each token is the name of its user.
	http.HandleFunc("/whoami", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Principal", r.Header.Get("Authorization"))
	})
	http.HandleFunc("/payer", func(w http.ResponseWriter, r *http.Request) { http.ServeFile(w, r, os.Args[0]) })
	check(http.ListenAndServe(":8080", nil))
}

// ask calls the provider, and decodes its answer into `into`.
func ask(into any, format string, arguments ...any) {
	response := must(http.Get(os.Getenv("PROVIDER") + fmt.Sprintf(format, arguments...)))
	defer response.Body.Close()
	check(json.NewDecoder(response.Body).Decode(&into))
}

func report(err error) { ask(nil, "/failed?error=%s", url.QueryEscape(err.Error())) }

// pay uses the library's default timeouts. Only the hold is short, so that the time of doubt after a loss is too.
func pay() {
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	store := open()
	defer store.Close()
	orders := must(idemd.New(store, "shop:order:", idemd.WithHold(20*time.Second)))
	defer orders.Close()
	var gateway sync.WaitGroup
	defer gateway.Wait()
	if address := os.Getenv("GATEWAY"); address != "" {
		gateway.Go(func() { callGateway(running, address) })
	}

	for ; running.Err() == nil; time.Sleep(pause) {
		var o order
		ask(&o, "/next")
		charge := func(context.Context) (receipt string, _ error) {
			ask(&receipt, "/charge?order=%d", o.ID)
			return receipt, nil
		}
		resolve := func(context.Context, idemd.Attempt) (string, idemd.Resolution, error) {
			var receipts []string
			if ask(&receipts, "/lookup?order=%d", o.ID); len(receipts) == 0 {
				return "", idemd.RunAgain, nil
			}
			return receipts[0], idemd.Completed, nil
		}
		receipt, err := idemd.Run(context.Background(), orders, strconv.Itoa(o.ID), "1250", charge,
			idemd.WithCreatedAt(o.CreatedAt), idemd.WithResolver(resolve))
		if err != nil {
			report(err)
		} else {
			ask(nil, "/paid?order=%d&receipt=%s", o.ID, receipt)
		}
	}
}

func callGateway(running context.Context, address string) {
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}
	post := func(key string) string {
		request := must(http.NewRequest("POST", address+"/unique", nil))
		request.Header = http.Header{"Authorization": {"ada"}, "Idempotency-Key": {key}}
		response, err := client.Do(request)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		return fmt.Sprint(response.StatusCode, " ", string(must(io.ReadAll(response.Body))))
	}
	for ; running.Err() == nil; time.Sleep(10 * pause) {
		key := rand.Text()
		if first, second := post(key), post(key); first != second || !strings.HasPrefix(first, "200 ") {
			report(fmt.Errorf("the gateway answered %q, and then %q", first, second))
		} else {
			ask(nil, "/replayed")
		}
	}
}

func open() *idemd.RedisStore {
	options := []idemd.StoreOption{idemd.WithLogin("app", password("app")), idemd.WithDeployment(os.Getenv("DEPLOYMENT"))}
	scheme := "redis://"
	if config := tlsConfig(); config != nil {
		scheme, options = "rediss://", append(options, idemd.WithTLS(config))
	}
	var urls []string
	for _, node := range nodes() {
		urls = append(urls, scheme+node)
	}
	if name := os.Getenv("CLUSTER_NAME"); name != "" {
		return must(idemd.OpenCluster(name, urls, options...))
	}
	return must(idemd.OpenShards(urls, options...))
}

func nodes() []string { return strings.Split(os.Getenv("NODES"), ",") }

func password(user string) string {
	if given := os.Getenv("PASSWORD"); given != "" {
		return given
	}
	return string(must(os.ReadFile("/login/" + user + ".password")))
}

func tlsConfig() *tls.Config {
	authority, err := os.ReadFile("/tls/ca.crt")
	if err != nil {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{must(tls.LoadX509KeyPair("/tls/tls.crt", "/tls/tls.key"))}}
}

func dial(node string) *redis.Client {
	user := os.Getenv("LOGIN")
	return redis.NewClient(&redis.Options{Addr: node, Username: user, Password: password(user), TLSConfig: tlsConfig(), ReadTimeout: time.Minute})
}

func send(words []string) {
	var command []any
	for _, word := range words {
		command = append(command, word)
	}
	for _, node := range nodes() {
		fmt.Println(dial(node).Do(context.Background(), command...).Result())
	}
}

func fill() {
	client, ctx, padding := dial(nodes()[0]), context.Background(), strings.Repeat("k", 1000)
	for count := 0; ; {
		replies, _ := client.Pipelined(ctx, func(pipeline redis.Pipeliner) error {
			for n := range 500 {
				pipeline.Do(ctx, "IDEM", fmt.Sprint(padding, count+n), "BEGIN", "f", "o", 3600000)
			}
			return nil
		})
		for _, reply := range replies {
			if reply.Err() != nil {
				fmt.Println(count, reply.Err())
				return
			}
			count++
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
