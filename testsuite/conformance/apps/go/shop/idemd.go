package shop

import (
	"encoding/json"
	"net/http"

	"idemd.example/idemd"
	"idemd.example/idemd/idemhttp"
)

// Config has the settings of each adapter.
var Config = idemhttp.Config{
	KeyPrefix:       "payments:",
	ReplayHeaders:   []string{"Location"},
	ReleaseStatuses: []int{http.StatusLocked},
	NoEffectFor:     []error{ErrUnreachable},
	Resolve:         resolve,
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
