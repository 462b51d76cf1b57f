// A backend on net/http. ../README.md describes it.
package main

import (
	"crypto/rand"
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
	http.HandleFunc("POST /resolve", resolve)
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
