package main

// This file reads the history that ../src/history.rs writes.

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
)

// A command is one line of the history.
type command struct {
	Client      int
	Node        string
	Key         string
	Action      string
	Fingerprint string
	Owner       string
	Result      string
	Options     []string
	StartNs     int64 `json:"start_ns"`
	// EndNs is the time of the reply, or the time at which the client gave up.
	EndNs int64 `json:"end_ns"`
	Reply *string
}

// isOpen tells whether the client got no reply.
func (c command) isOpen() bool { return c.Reply == nil }

func (c command) String() string {
	reply := "no reply"
	if !c.isOpen() {
		reply = *c.Reply
	}
	return words(c.Action, c.Fingerprint, c.Owner, c.Result, words(c.Options...), "->", reply)
}

// words joins the parts that are not empty.
func words(parts ...string) string {
	return strings.Join(strings.Fields(strings.Join(parts, " ")), " ")
}

func parse(line []byte) (command, error) {
	var c command
	if err := json.Unmarshal(line, &c); err != nil {
		return c, err
	}
	if !slices.Contains([]string{"BEGIN", "COMPLETE", "ABORT", "INSPECT"}, c.Action) {
		return c, fmt.Errorf("unknown action %q", c.Action)
	}
	if c.StartNs >= c.EndNs {
		return c, errors.New("end_ns is not after start_ns")
	}
	return c, nil
}

type position struct {
	offset int64
	length int
}

// A history keeps only the positions of its lines in memory, because a long run has millions.
type history struct {
	file io.ReaderAt
	// In the order of their first use.
	keys  []string
	lines map[string][]position
}

func readHistory(file io.ReaderAt) (*history, error) {
	h := &history{file: file, lines: map[string][]position{}}
	reader := bufio.NewReader(io.NewSectionReader(file, 0, math.MaxInt64))
	var offset int64
	for number := 1; ; number++ {
		line, err := reader.ReadBytes('\n')
		if err != nil && err != io.EOF {
			return nil, err
		}
		if len(line) == 0 {
			break
		}
		c, err := parse(line)
		if err != nil {
			return nil, fmt.Errorf("line %d of the history: %w", number, err)
		}
		if h.lines[c.Key] == nil {
			h.keys = append(h.keys, c.Key)
		}
		h.lines[c.Key] = append(h.lines[c.Key], position{offset, len(line)})
		offset += int64(len(line))
	}
	if len(h.keys) == 0 {
		return nil, errors.New("the history is empty")
	}
	return h, nil
}

func (h *history) commandsOf(key string) ([]command, error) {
	var commands []command
	for _, at := range h.lines[key] {
		line := make([]byte, at.length)
		if _, err := h.file.ReadAt(line, at.offset); err != nil {
			return nil, err
		}
		c, err := parse(line)
		if err != nil {
			return nil, err
		}
		commands = append(commands, c)
	}
	return commands, nil
}
