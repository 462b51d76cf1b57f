// A backend on net/http. ../README.md describes it.
package main

import (
	"compress/gzip"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

func whoami(w http.ResponseWriter, r *http.Request) {
	name, found := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !found || exists("revoked-"+name) {
		w.WriteHeader(401)
		return
	}
	w.Header().Set("X-Principal", name)
}

func payments(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	runs, _ := os.OpenFile("runs", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	fmt.Fprintf(runs, "%s %s\n", r.Header.Get("Idempotency-Operation"), body)
	runs.Close()
	query := r.URL.Query()
	for query.Has("until") && !exists(query.Get("until")) {
		time.Sleep(5 * time.Millisecond)
	}
	status, err := strconv.Atoi(query.Get("status"))
	if err != nil {
		status = 201
	}
	padding, _ := strconv.Atoi(query.Get("bytes"))
	w.Header().Set("Content-Type", "text/plain;charset=UTF-8")
	w.Header().Set("Location", "/payments/1")
	w.Header().Set("ETag", `"1"`)
	w.Header().Set("Set-Cookie", "session=secret")
	w.WriteHeader(status)
	io.WriteString(w, rand.Text()+strings.Repeat(" ", padding))
}

func echo(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	headers := map[string]string{"host": r.Host}
	for name, values := range r.Header {
		headers[strings.ToLower(name)] = strings.Join(values, ",")
	}
	if len(r.TransferEncoding) > 0 {
		headers["transfer-encoding"] = "chunked"
	}
	seen, _ := os.OpenFile("seen", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	json.NewEncoder(seen).Encode(map[string]any{"method": r.Method, "uri": r.RequestURI, "headers": headers, "body": hex.EncodeToString(body)})
	seen.Close()
	query := r.URL.Query()
	number := func(name string) int {
		value, _ := strconv.Atoi(query.Get(name))
		return value
	}
	for index := range number("cookies") {
		w.Header().Add("Set-Cookie", fmt.Sprintf("c%d=%d; Path=/", index, index))
	}
	w.Header().Set("Location", "/echo?"+r.URL.RawQuery)
	if r.URL.Path != "/echo" {
		w.WriteHeader(number("redirect"))
		return
	}
	w.Header().Set("Content-Type", "text/plain")
	var out io.Writer = w
	accepted, mode := headers["accept-encoding"], query.Get("gzip")
	if mode == "always" || mode != "" && strings.Contains(accepted, "gzip") || mode == "unless-refused" && accepted == "" {
		w.Header().Set("Content-Encoding", "gzip")
		zipped := gzip.NewWriter(w)
		defer zipped.Close()
		out = zipped
	}
	w.WriteHeader(number("status"))
	if number("chunked") == 1 {
		w.(http.Flusher).Flush()
	}
	io.WriteString(out, strings.Repeat("x", number("bytes")))
}

func resolve(w http.ResponseWriter, r *http.Request) {
	var question struct{ Operation string }
	json.NewDecoder(r.Body).Decode(&question)
	runs, _ := os.ReadFile("runs")
	if strings.Contains(string(runs), question.Operation) {
		io.WriteString(w, `{"outcome": "completed", "status": 201, "headers": {}, "body": "resolved"}`)
	} else {
		io.WriteString(w, `{"outcome": "not_run"}`)
	}
}

func main() {
	os.Chdir(os.Getenv("STATE"))
	http.HandleFunc("GET /whoami", whoami)
	http.HandleFunc("/payments", payments)
	http.HandleFunc("/echo", echo)
	http.HandleFunc("/echo/", echo)
	http.HandleFunc("POST /resolve", resolve)
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
