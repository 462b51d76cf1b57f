package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// A line has the start, the end, the command and its reply, if one came.
var legal = map[string][]string{
	"a result is replayed": {
		"1 2 BEGIN f a -> [acquired]",
		"3 4 COMPLETE f a r -> :1",
		"5 6 BEGIN f b -> [completed r]",
		"7 8 BEGIN f a RETRYABLE -> [completed r]",
	},
	"the fingerprint is compared first": {
		"1 2 BEGIN f a -> [acquired]",
		"3 4 BEGIN g a RETRYABLE -> [conflict]",
		"5 6 COMPLETE f a r -> :1",
		"7 8 BEGIN g b -> [conflict]",
	},
	"only the owner with RETRYABLE acquires again": {
		"1 2 BEGIN f a -> [acquired]",
		"3 4 BEGIN f a -> [pending]",
		"5 6 BEGIN f b RETRYABLE -> [pending]",
		"7 8 BEGIN f a RETRYABLE -> [acquired]",
	},
	"only the owner ends an operation": {
		"1 2 BEGIN f a -> [acquired]",
		"3 4 COMPLETE f b r -> :0",
		"3 4 COMPLETE g a r -> :0",
		"3 4 ABORT f b -> :0",
		"3 4 ABORT g a -> :0",
	},
	"a result never changes": {
		"1 2 BEGIN f a -> [acquired]",
		"3 4 COMPLETE f a r -> :1",
		"5 6 COMPLETE f a r -> :1",
		"5 6 COMPLETE f a s -> :0",
		"5 6 COMPLETE f b r -> :0",
		"5 6 ABORT f a -> :0",
	},
	"ABORT frees the key": {
		"1 2 BEGIN f a -> [acquired]",
		"3 4 ABORT f a -> :1",
		"5 6 COMPLETE f a r -> :0",
		"7 8 BEGIN g b -> [acquired]",
	},
	"concurrent commands take either order": {
		"1 3 BEGIN f a -> [pending]",
		"2 4 BEGIN f b -> [acquired]",
	},
	"an open command never runs": {
		"1 2 BEGIN f a",
		"3 4 BEGIN f b -> [acquired]",
	},
	"an open command runs long after its client gave up": {
		"1 2 BEGIN f a -> [acquired]",
		"3 4 ABORT f a",
		"5 6 BEGIN f b -> [pending]",
		"7 8 BEGIN f b -> [acquired]",
	},
	"a refused command does not run": {
		"1 2 BEGIN f a -> -NOREPLICAS too few",
		"3 4 BEGIN f b -> [acquired]",
	},
}

var illegal = map[string][]string{
	"two owners acquire": {
		"1 3 BEGIN f a -> [acquired]",
		"2 4 BEGIN f b -> [acquired]",
	},
	"COMPLETE is lost": {
		"1 2 BEGIN f a -> [acquired]",
		"3 4 COMPLETE f a r -> :1",
		"5 6 BEGIN f b -> [pending]",
	},
	"ABORT is lost": {
		"1 2 BEGIN f a -> [acquired]",
		"3 4 ABORT f a -> :1",
		"5 6 BEGIN f b -> [pending]",
	},
	"another result is replayed": {
		"1 2 BEGIN f a -> [acquired]",
		"3 4 COMPLETE f a r -> :1",
		"5 6 BEGIN f b -> [completed s]",
	},
	"COMPLETE and ABORT both succeed": {
		"1 2 BEGIN f a -> [acquired]",
		"3 4 COMPLETE f a r -> :1",
		"3 4 ABORT f a -> :1",
	},
	"an open command is revealed and then lost": {
		"1 2 BEGIN f a",
		"3 4 BEGIN f b -> [pending]",
		"5 6 BEGIN f b -> [acquired]",
	},
	"an open command runs before its call": {
		"1 2 BEGIN f b -> [pending]",
		"3 4 BEGIN f a",
	},
	"an open command runs twice": {
		"1 2 BEGIN f a",
		"3 4 ABORT f a -> :1",
		"5 6 BEGIN f b -> [pending]",
	},
	"a refused command runs": {
		"1 2 BEGIN f a -> -NOREPLICAS too few",
		"3 4 BEGIN f b -> [pending]",
	},
	"INSPECT shows an owner that was aborted": {
		"1 2 BEGIN f a -> [acquired]",
		"3 4 ABORT f a -> :1",
		"5 6 BEGIN f b -> [acquired]",
		"7 8 INSPECT - - -> [pending f a]",
	},
	"no fault explains the error": {
		"1 2 BEGIN f a -> -WRONGTYPE not a record",
	},
}

func expect(t *testing.T, exitCode int, timeout time.Duration, lines []string) {
	t.Helper()
	var text bytes.Buffer
	for _, line := range lines {
		c := command{Key: "k"}
		call, reply, hasReply := strings.Cut(line, " -> ")
		if _, err := fmt.Sscan(call, &c.StartNs, &c.EndNs, &c.Action, &c.Fingerprint, &c.Owner); err != nil {
			t.Fatal(err)
		}
		if rest := strings.Fields(call)[5:]; c.Action == "COMPLETE" {
			c.Result = rest[0]
		} else {
			c.Options = rest
		}
		if hasReply {
			c.Reply = &reply
		}
		if err := json.NewEncoder(&text).Encode(c); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	path := filepath.Join(dir, "history.jsonl")
	if err := os.WriteFile(path, text.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	if found, err := check(path, timeout); found != exitCode || err != nil {
		t.Fatalf("exit code %d and error %v; expected %d", found, err, exitCode)
	}
	_, err := os.Stat(filepath.Join(dir, "k.html"))
	if hasView := err == nil; hasView != (exitCode != exitLinearizable) {
		t.Fatalf("the view exists: %v", hasView)
	}
}

func TestLegalHistoriesPass(t *testing.T) {
	for name, lines := range legal {
		t.Run(name, func(t *testing.T) { expect(t, exitLinearizable, timeoutPerKey, lines) })
	}
}

func TestIllegalHistoriesFail(t *testing.T) {
	for name, lines := range illegal {
		t.Run(name, func(t *testing.T) { expect(t, exitIllegal, timeoutPerKey, lines) })
	}
}

func TestOpenCommandsWithoutEffectAreCheap(t *testing.T) {
	lines := []string{"1 2 BEGIN f a -> [acquired]", "5 6 BEGIN f b -> [acquired]"}
	for owner := range 100 {
		lines = append(lines, fmt.Sprint("3 4 BEGIN f ", owner))
	}
	expect(t, exitIllegal, timeoutPerKey, lines)
}

func TestATimeoutFails(t *testing.T) {
	// Porcupine must try each subset of the owners before it can reject this reply.
	lines := []string{"3 4 BEGIN f a -> [conflict]"}
	for owner := range 50 {
		lines = append(lines, fmt.Sprint("1 2 BEGIN f ", owner), fmt.Sprint("1 2 ABORT f ", owner))
	}
	expect(t, exitUndecided, 10*time.Millisecond, lines)
}

func TestMalformedHistoriesAreRejected(t *testing.T) {
	for _, text := range []string{"", `{"action":"BEG`, `{"action":"BEGIN"}`, `{"action":"GET","end_ns":1}`} {
		if _, err := readHistory(strings.NewReader(text)); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}
