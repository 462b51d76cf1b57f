package idemd

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unicode"
)

// checkRenamed looks for a stored object that has a field which its struct lacks, and lacks one that the struct always writes.
// encoding/json would leave the renamed field zero, so a stored decline could replay as a success.
// stored is the result, decoded without a type.
func checkRenamed(t reflect.Type, stored any) (err error) {
	if hasOwnFormat(t) {
		return nil
	}
	object, _ := stored.(map[string]any)
	switch t.Kind() {
	case reflect.Pointer:
		if stored != nil {
			return checkRenamed(t.Elem(), stored)
		}
	case reflect.Slice, reflect.Array:
		items, _ := stored.([]any)
		for _, item := range items {
			err = cmp.Or(err, checkRenamed(t.Elem(), item))
		}
	case reflect.Map:
		for _, item := range object {
			err = cmp.Or(err, checkRenamed(t.Elem(), item))
		}
	case reflect.Struct:
		return checkRenamedInStruct(t, object)
	}
	return err
}

func checkRenamedInStruct(t reflect.Type, object map[string]any) error {
	fields := fieldsOf(t)
	isStored := make([]bool, len(fields))
	var unknown []string
	for _, name := range slices.Sorted(maps.Keys(object)) {
		i := slices.IndexFunc(fields, func(f jsonField) bool { return f.name == name })
		if i < 0 {
			i = slices.IndexFunc(fields, func(f jsonField) bool { return strings.EqualFold(f.name, name) })
		}
		if i < 0 {
			unknown = append(unknown, name)
			continue
		}
		isStored[i] = true
		if err := checkRenamed(fields[i].Type, object[name]); err != nil {
			return err
		}
	}
	for i, field := range fields {
		if len(unknown) > 0 && !isStored[i] && !field.isOptional {
			return jsonError(fmt.Sprintf("the stored %v has the unknown field %.64q and lacks %q; "+
				"after a rename, keep the old name in the field's json tag", t, unknown[0], field.name))
		}
	}
	return nil
}

// hasOwnFormat reports whether a method decides which fields the type writes or reads.
var hasOwnFormat = perType(func(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	return shapeOf(t).pointerMarshals ||
		pointer.Implements(reflect.TypeFor[json.Unmarshaler]()) || pointer.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
})

// jsonField is a field of a struct, or of a struct that it embeds.
type jsonField struct {
	reflect.Type
	name       string
	isOptional bool // The encoder omits some values.
}

var fieldsOf = perType(func(t reflect.Type) []jsonField { return listFields(t, false, map[reflect.Type]bool{}) })

// listFields needs no rule for two fields with one name, because checkResultType rejects them.
func listFields(t reflect.Type, isOptional bool, seen map[reflect.Type]bool) (fields []jsonField) {
	if seen[t] {
		return nil
	}
	seen[t] = true
	for field := range t.Fields() {
		tag := field.Tag.Get("json")
		options := strings.Split(tag, ",")
		name, inner := validName(options[0]), field.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		switch embedsStruct := field.Anonymous && inner.Kind() == reflect.Struct; {
		case tag == "-" || !field.IsExported() && !embedsStruct:
		case embedsStruct && name == "":
			// A nil pointer omits all of its fields.
			fields = append(fields, listFields(inner, isOptional || inner != field.Type, seen)...)
		default:
			fields = append(fields, jsonField{field.Type, cmp.Or(name, field.Name), isOptional || mayOmit(field.Type, options[1:])})
		}
	}
	return fields
}

// validName returns an empty string for a name that encoding/json ignores.
func validName(name string) string {
	for _, c := range name {
		if !unicode.IsLetter(c) && !unicode.IsDigit(c) && !strings.ContainsRune("!#$%&()*+-./:;<=>?@[]^_{|}~ ", c) {
			return ""
		}
	}
	return name
}

func mayOmit(t reflect.Type, options []string) bool {
	isNeverEmpty := t.Kind() == reflect.Struct || t.Kind() == reflect.Array && t.Len() > 0
	return slices.Contains(options, "omitzero") || slices.Contains(options, "omitempty") && !isNeverEmpty
}
