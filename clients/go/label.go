package idemd

import (
	"context"
	"regexp"

	"idemd.example/idemd/internal/bridge"
)

// WithName sets the kind of the operation, such as "welcome-mail". [Sweep] and idemctl select unfinished operations by their name.
// Use a constant, because the name is also an attribute of the call's span.
//
// The name and the text of [WithNote] have at most 256 bytes together. A longer pair is [ErrInvalid].
func WithName(name string) CallOption {
	return callOption(func(s *settings) { s.name = name })
}

// WithNote describes the operation to a resolver or an operator, for example with the number of its order.
// The record keeps the note only until it has a result. [WithKeyRing] does not encrypt the note.
func WithNote(text string) CallOption {
	return callOption(func(s *settings) { s.note = text })
}

// checkLabel never cuts a note, because the rest could name another order.
func (s *settings) checkLabel() *Error {
	if size := len(s.name) + len(s.note); size > bridge.LabelBytesMax {
		return invalid("the name and the note have %d bytes, expected at most %d", size, bridge.LabelBytesMax)
	}
	return nil
}

// storedNote puts the id of the current trace before the application's text, if both fit.
func (s *settings) storedNote(ctx context.Context) string {
	traceID := bridge.TraceID(ctx)
	if traceID == "" {
		return s.note
	}
	note := "trace=" + traceID
	if s.note != "" {
		note += " " + s.note
	}
	if len(s.name)+len(note) > bridge.LabelBytesMax {
		return s.note
	}
	return note
}

var tracePattern = regexp.MustCompile(`^trace=([0-9a-f]{32})(?: |$)`)

// splitNote reverses [settings.storedNote].
func splitNote(stored string) (traceID, text string) {
	match := tracePattern.FindStringSubmatch(stored)
	if match == nil {
		return "", stored
	}
	return match[1], stored[len(match[0]):]
}
