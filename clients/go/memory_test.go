package idemd

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	h "idemd.example/idemd/internal/harness"
)

// protocol/testdata/contract/README.md describes the syntax.
var (
	wordPattern    = regexp.MustCompile(`"[^"]*"(\*\d+)?|\S+`)
	itemPattern    = regexp.MustCompile(`"[^"]*"(\*\d+)?|:[-\d.]+|any|nil`)
	commandPattern = regexp.MustCompile(`(?m)^\w*> (\S+)`)
)

func TestMemoryStorePassesTheContract(t *testing.T) {
	count := 0
	for file := range strings.FieldsSeq("abort age begin complete errors extend fence hold inspect keep label repeat restart results retryable") {
		for _, text := range strings.Split("\n"+h.Read("protocol/testdata/contract/"+file+".case"), "\n== ")[1:] {
			if slices.ContainsFunc(commandPattern.FindAllStringSubmatch(text, -1), func(match []string) bool {
				return !slices.Contains([]string{"IDEM", "IDEMSCAN", "EXISTS", "PTTL", "PING", "STRLEN", "SCAN"}, strings.ToUpper(match[1]))
			}) {
				continue
			}
			count++
			lines := strings.Split(text, "\n")
			t.Run(lines[0], func(t *testing.T) { runCase(t, lines[1:]) })
		}
	}
	h.Equal(t, count > 50, true)
}

func TestClearLetsAKeyRunAgain(t *testing.T) {
	store := &MemoryStore{}
	e := newExecutor(t, store)
	for want := range 2 {
		h.Equal(t, h.Must(Run(background, e, "k", NoFingerprint, returning(want))), want)
		store.Clear()
	}
}

func runCase(t *testing.T, lines []string) {
	store := &MemoryStore{}
	var replies []any
	for _, line := range lines {
		switch verb, rest, _ := strings.Cut(line, " "); {
		case strings.HasSuffix(verb, ">"):
			words := wordPattern.FindAllString(rest, -1)
			for i := range words {
				words[i] = unquote(words[i])
			}
			replies = append(replies, answer(store, words...))
		case strings.HasSuffix(verb, "<"):
			if replies[0] != errNotModelled && !matches(rest, replies[0]) {
				t.Errorf("got %.100v, want %s", replies[0], rest)
			}
			replies = replies[1:]
		case verb == "until-expired":
			store.Advance(time.Duration(answer(store, "PTTL", rest).(int64)) * time.Millisecond)
		}
	}
}

// errNotModelled stands for the reply to a read that no library sends. The rest of its case still applies.
var errNotModelled = errors.New("not modelled")

func answer(store *MemoryStore, words ...string) any {
	switch words[0] {
	case "STRLEN", "SCAN":
		return errNotModelled
	case "PING":
		return "PONG"
	case "PTTL":
		return cmp.Or(item[int64](answer(store, "IDEM", words[1], "INSPECT"), 9), -2)
	case "EXISTS":
		return min(item[int64](answer(store, "IDEM", words[1], "INSPECT"), 9), 1)
	}
	reply, err := store.send(background, newCommand(words...))
	if err != nil {
		return err
	}
	return reply
}

func unquote(word string) string {
	if word[0] != '"' {
		return word
	}
	end := strings.LastIndexByte(word, '"') + 1
	return strings.Repeat(h.Must(strconv.Unquote(word[:end])), h.Must(strconv.Atoi(cmp.Or(word[end:], "*1")[1:])))
}

func matches(pattern string, reply any) bool {
	switch rest := pattern[1:]; pattern[0] {
	case '-':
		err, ok := reply.(error)
		return ok && h.Must(regexp.MatchString("^"+strings.ReplaceAll(regexp.QuoteMeta(rest), "…", ".*"), err.Error()))
	case '+':
		return reply == rest
	case '"':
		return reply == unquote(pattern)
	case ':':
		least, most, _ := strings.Cut(rest, "..")
		n, ok := reply.(int64)
		return ok && h.Must(strconv.ParseInt(least, 10, 64)) <= n && n <= h.Must(strconv.ParseInt(cmp.Or(most, least), 10, 64))
	case '[', '{':
		_, isArray := reply.([]any)
		return isArray && slices.EqualFunc(itemPattern.FindAllString(rest, -1), flatten(reply), matches)
	}
	return pattern == "any" || pattern == "nil" && reply == nil
}

func flatten(reply any) (leaves []any) {
	items, isArray := reply.([]any)
	if !isArray {
		return []any{reply}
	}
	for _, item := range items {
		leaves = append(leaves, flatten(item)...)
	}
	return leaves
}
