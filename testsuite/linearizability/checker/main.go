// Checker asks Porcupine whether a history of IDEM commands is linearizable.
//
//	checker HISTORY.jsonl
//
// It writes KEY.html beside the history for each failing key.
package main

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	exitLinearizable = 0
	exitIllegal      = 1
	// The input is bad, or Porcupine has run out of time.
	exitUndecided = 2
)

const (
	timeoutPerKey = 10 * time.Second
	// One lost log can break thousands of keys in the same way.
	failuresMax = 10
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: checker HISTORY.jsonl")
		os.Exit(exitUndecided)
	}
	code, err := check(os.Args[1], timeoutPerKey)
	if err != nil {
		fmt.Fprintln(os.Stderr, "checker:", err)
	}
	os.Exit(code)
}

// check takes one key at a time, because a history is linearizable exactly if that of each key is.
func check(path string, timeout time.Duration) (exitCode int, err error) {
	file, err := os.Open(path)
	if err != nil {
		return exitUndecided, err
	}
	defer file.Close()
	history, err := readHistory(file)
	if err != nil {
		return exitUndecided, err
	}
	counts := map[porcupine.CheckResult]int{}
	for _, key := range history.keys {
		commands, err := history.commandsOf(key)
		if err != nil {
			return exitUndecided, err
		}
		result, info := porcupine.CheckOperationsVerbose(model, operations(commands), timeout)
		counts[result]++
		if result == porcupine.Ok {
			continue
		}
		view := filepath.Join(filepath.Dir(path), url.PathEscape(key)+".html")
		if err := porcupine.VisualizePath(model, info, view); err != nil {
			return exitUndecided, err
		}
		fmt.Printf("%s: %s; see %s\n", key, result, view)
		if counts[porcupine.Illegal]+counts[porcupine.Unknown] == failuresMax {
			fmt.Printf("The check stops after %d failures.\n", failuresMax)
			break
		}
	}
	fmt.Printf("Porcupine: %d of %d keys are linearizable, %d are not, and %d timed out.\n",
		counts[porcupine.Ok], len(history.keys), counts[porcupine.Illegal], counts[porcupine.Unknown])
	switch {
	case counts[porcupine.Illegal] > 0:
		return exitIllegal, nil
	case counts[porcupine.Unknown] > 0:
		return exitUndecided, nil
	default:
		return exitLinearizable, nil
	}
}
