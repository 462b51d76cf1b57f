// The shop for net/http, with the handler type of the Go blog's "Error handling and Go".
// Without IDEMD_URL, it is also the backend of the gateway.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"strings"

	"apps/shop"

	"idemd.example/idemd/idemhttp"
)

// instrument is replaced in the build with telemetry.
var instrument = func(app http.Handler) http.Handler { return app }

func main() {
	principal := func(r *http.Request) idemhttp.Principal { return shop.Bearer(visitOf(r).user) }
	store, mux := shop.OpenStore(), http.NewServeMux()
	for path, config := range shop.Routes() {
		handler := inEnglish(appHandler(createPayment))
		if store != nil {
			handler = shop.Must(idemhttp.New(store, "shop", principal, "shop", config)).Wrap(handler)
		}
		mux.Handle("POST "+path, peek(authenticate(authorize(handler))))
	}
	shop.Serve(logRequests(recoverPanics(instrument(mux))))
}

type object = map[string]any

func createPayment(w http.ResponseWriter, r *http.Request) error {
	var payment struct {
		Card  string
		Cents int
	}
	if err := json.NewDecoder(r.Body).Decode(&payment); err != nil || payment.Card == "" || payment.Cents < 1 {
		return statusError(http.StatusBadRequest)
	}
	id, err := idemhttp.Derive(r.Context(), "bank")
	if err != nil {
		id = r.Header.Get("Idempotency-Operation") // Only the gateway sets it.
	}
	reply, err := shop.Pay(r, shop.Charge{ID: id, User: visitOf(r).user, Card: payment.Card, Cents: payment.Cents})
	if err != nil {
		return err
	}
	switch reply.Answer {
	case "approve":
		visitOf(r).orderID = reply.Charge
		w.Header().Set("Location", "/payments/"+reply.Charge)
		http.SetCookie(w, &http.Cookie{Name: "receipt", Value: reply.Charge})
		writeJSON(w, http.StatusCreated, object{"charge": reply.Charge, "cents": payment.Cents})
	case "respond":
		writeJSON(w, reply.Status, object{"charge": reply.Charge})
	case "fail":
		return statusError(reply.Status)
	}
	return nil
}

func writeJSON(w http.ResponseWriter, status int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(value)
}

type statusError int

func (e statusError) Error() string { return http.StatusText(int(e)) }

type appHandler func(http.ResponseWriter, *http.Request) error

func (handle appHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := handle(w, r); err != nil {
		writeError(w, r, err)
	}
}

func writeError(w http.ResponseWriter, r *http.Request, err error) {
	if declined, ok := errors.AsType[*shop.DeclinedError](err); ok {
		writeJSON(w, http.StatusPaymentRequired, object{"error": err.Error(), "code": declined.Code, "charge": declined.Charge})
	} else if status, ok := errors.AsType[statusError](err); ok {
		writeJSON(w, int(status), object{"error": err.Error()})
	} else if errors.Is(err, shop.ErrUnreachable) {
		idemhttp.SetEffect(r.Context(), idemhttp.EffectNone)
		writeJSON(w, http.StatusServiceUnavailable, object{"error": shop.ErrUnreachable.Error()})
	} else {
		log.Print(err)
		writeJSON(w, http.StatusInternalServerError, object{"error": "internal error"})
	}
}

// visit has what the middleware and the handler know about a request.
type visit struct{ user, orderID string }

type visitKey struct{}

func visitOf(r *http.Request) *visit { return r.Context().Value(visitKey{}).(*visit) }

type countingWriter struct {
	http.ResponseWriter
	size int
}

func (w *countingWriter) Write(data []byte) (int, error) {
	w.size += len(data)
	return w.ResponseWriter.Write(data)
}

func logRequests(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		counter, v := &countingWriter{ResponseWriter: w}, &visit{}
		next.ServeHTTP(counter, r.WithContext(context.WithValue(r.Context(), visitKey{}, v)))
		log.Printf("%s %s: %d bytes, order %q", r.Method, r.URL, counter.size, v.orderID)
	})
}

func recoverPanics(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if value := recover(); value != nil {
				log.Print("panic: ", value)
				writeError(w, r, statusError(http.StatusInternalServerError))
			}
		}()
		next.ServeHTTP(w, r)
	})
}

func peek(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		shop.Peek(r)
		next.ServeHTTP(w, r)
	})
}

func authenticate(next http.Handler) http.Handler {
	return appHandler(func(w http.ResponseWriter, r *http.Request) error {
		user, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		if !ok {
			return statusError(http.StatusUnauthorized)
		}
		visitOf(r).user = user
		http.SetCookie(w, &http.Cookie{Name: "session", Value: user})
		next.ServeHTTP(w, r)
		return nil
	})
}

func authorize(next http.Handler) http.Handler {
	return appHandler(func(w http.ResponseWriter, r *http.Request) error {
		if r.Header.Get("X-Role") == "viewer" {
			return statusError(http.StatusForbidden)
		}
		next.ServeHTTP(w, r)
		return nil
	})
}

func inEnglish(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Language", "en")
		next.ServeHTTP(w, r)
	})
}
