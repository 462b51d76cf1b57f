package idemd

import (
	"errors"
	"maps"
	"slices"
	"strings"
)

var unescapeGlob = strings.NewReplacer(`\\`, `\`, `\`, "")

// scan answers IDEMSCAN with one page, in the order of the keys. It knows only the patterns of a sweep, which match a prefix.
func (m *MemoryStore) scan(options []string) (any, error) {
	var prefix string
	var name *string
	var wantsAbandoned bool
	for i := 0; i < len(options); i++ {
		switch option := options[i]; {
		case option == "ABANDONED":
			wantsAbandoned = true
		case i+1 == len(options):
			return nil, errors.New("syntax error")
		case option == "MATCH":
			i++
			prefix = unescapeGlob.Replace(strings.TrimSuffix(options[i], "*"))
		case option == "NAME":
			i++
			name = &options[i]
		case option == "COUNT":
			i++
		default:
			return nil, errors.New("syntax error")
		}
	}
	page := []any{}
	for _, key := range slices.Sorted(maps.Keys(m.records)) {
		r := m.records[key]
		isSelected := strings.HasPrefix(key, prefix) && (name == nil || r.name == *name) && (!wantsAbandoned || m.isAbandoned(r))
		if isSelected && !r.completed && !r.released {
			page = append(page, append([]any{"key", key}, m.fields(r)...))
		}
	}
	return []any{"0", page}, nil
}
