package main

// This file is the specification: the tables of IDEM in docs/reference/idem.md, for one key.
// It has no clock, because every hold and every retention outlasts the run.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
)

type phase int

const (
	absent phase = iota
	pending
	completed
)

// A record is what the server knows about one key.
type record struct {
	phase       phase
	fingerprint string
	owner       string
	result      string
}

// execute returns the only correct reply to a command, and the record after it.
func (r record) execute(c command) (string, record) {
	isOwner := r.fingerprint == c.Fingerprint && r.owner == c.Owner
	switch c.Action {
	case "BEGIN":
		switch {
		case r.phase == absent:
			return "[acquired]", record{phase: pending, fingerprint: c.Fingerprint, owner: c.Owner}
		case r.fingerprint != c.Fingerprint:
			return "[conflict]", r
		case r.phase == completed:
			return "[completed " + r.result + "]", r
		case isOwner && slices.Contains(c.Options, "RETRYABLE"):
			return "[acquired]", r
		default:
			return "[pending]", r
		}
	case "COMPLETE":
		switch {
		case isOwner && r.phase == pending:
			return ":1", record{phase: completed, fingerprint: r.fingerprint, owner: r.owner, result: c.Result}
		case isOwner && r.phase == completed && r.result == c.Result:
			return ":1", r
		default:
			return ":0", r
		}
	case "ABORT":
		if isOwner && r.phase == pending {
			return ":1", record{phase: absent}
		}
		return ":0", r
	case "INSPECT":
		if r.phase == absent {
			return "nil", r
		}
		return "[" + words(r.phase.String(), r.fingerprint, r.owner) + "]", r
	}
	panic("parse has accepted the action " + c.Action)
}

func (p phase) String() string {
	return [...]string{absent: "absent", pending: "pending", completed: "completed"}[p]
}

func (r record) String() string {
	return words(r.phase.String(), r.fingerprint, r.owner, r.result)
}

// A fault can cause these errors, and each one promises that the command was not executed.
// Any other error stays in the history, where the model rejects it.
var refusals = []string{"-CLUSTERDOWN", "-LOADING", "-MISCONF", "-MOVED", "-NOREPLICAS", "-READONLY"}

func (c command) isRefused() bool {
	if c.isOpen() {
		return false
	}
	code, _, _ := strings.Cut(*c.Reply, " ")
	return slices.Contains(refusals, code)
}

// endOfRun is an operation after the last reply, and also the state after that operation.
//
// An open command takes effect at any time after its call, or never. If it could stand wherever it changes nothing,
// Porcupine would try every subset of the open commands. So it stands either where it changes the record, or after
// endOfRun. Both rules accept the same histories.
type endOfRun struct{}

func (endOfRun) String() string { return "end of the run" }

func step(state, input, _ any) (bool, any) {
	c, isCommand := input.(command)
	if !isCommand {
		return true, endOfRun{}
	}
	before, isRunning := state.(record)
	if !isRunning {
		return c.isOpen(), state
	}
	reply, after := before.execute(c)
	if c.isOpen() {
		return after != before, after
	}
	return reply == *c.Reply, after
}

var model = porcupine.Model{
	Init:              func() any { return record{phase: absent} },
	Step:              step,
	DescribeOperation: func(input, _ any) string { return fmt.Sprint(input) },
}

// operations turns the commands of one key into Porcupine's input.
func operations(commands []command) []porcupine.Operation {
	var end int64
	freeRow := 0
	for _, c := range commands {
		end = max(end, c.EndNs+1)
		freeRow = max(freeRow, c.Client+1)
	}
	all := []porcupine.Operation{{Input: endOfRun{}, Call: end, Return: end + 1}}
	for _, c := range commands {
		if c.isRefused() {
			continue
		}
		operation := porcupine.Operation{
			ClientId: c.Client,
			Input:    c,
			Call:     c.StartNs,
			Return:   c.EndNs,
			Metadata: fmt.Sprintf("client %d at %s", c.Client, c.Node),
		}
		if c.isOpen() {
			operation.Return = end + 1
			// In its client's row of the view, the command would cover all later ones.
			operation.ClientId = freeRow
			freeRow++
		}
		all = append(all, operation)
	}
	return all
}
