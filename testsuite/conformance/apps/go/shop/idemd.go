package shop

import (
	"encoding/json"
	"net/http"
	"os"
	"time"

	"idemd.example/idemd"
	"idemd.example/idemd/idemhttp"
)

// Routes returns the adapter's settings for each path.
func Routes() map[string]idemhttp.Config {
	payments := idemhttp.Config{
		KeyPrefix:       "payments:",
		ReleaseStatuses: []int{http.StatusLocked},
		NoEffectFor:     []error{ErrUnreachable},
		Resolve:         resolve,
	}
	orders, tips, transfers := payments, payments, payments
	orders.Repeatable = true
	tips.KeyOptional = true
	transfers.Hold = 3 * time.Second
	return map[string]idemhttp.Config{"/payments": payments, "/orders": orders, "/tips": tips, "/transfers": transfers}
}

// OpenStore returns the store that all routes share, or nil for an application without idemd.
func OpenStore() idemd.Store {
	url := os.Getenv("IDEMD_URL")
	if url == "" {
		return nil
	}
	return Must(idemd.Open(url))
}

func resolve(w http.ResponseWriter, r *http.Request, abandoned idemhttp.Abandoned) (idemd.Resolution, error) {
	id, err := abandoned.Derive("bank")
	if err != nil {
		return idemd.Unknown, err
	}
	lookup := map[string]string{"id": id, "user": abandoned.Principal.Subject, "key": abandoned.Key}
	reply, err := post(r.Context(), r.Header.Get("X-Provider")+"/lookups", lookup)
	switch reply.Answer {
	case "charged":
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusCreated)
		return idemd.Completed, json.NewEncoder(w).Encode(map[string]string{"charge": reply.Charge})
	case "never-seen":
		return idemd.RunAgain, err
	}
	return idemd.Unknown, err
}

// Bearer returns the principal of a user.
func Bearer(user string) idemhttp.Principal {
	return idemhttp.Principal{AuthenticationType: "Bearer", Subject: user}
}
