package idemd

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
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
	_, streams := pointer.MethodByName("UnmarshalJSONFrom")
	return shapeOf(t).pointerMarshals || streams ||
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
		name, inner := tagName(field), indirect(field.Type)
		switch embedsStruct := (field.Anonymous || hasEmbedOption(field)) && inner.Kind() == reflect.Struct; {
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

// tagName returns the name that encoding/json takes from the field's tag, or "".
func tagName(field reflect.StructField) string {
	name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
	// A quote or a backslash makes the name malformed. encoding/json then takes the identifier at its start.
	if strings.ContainsAny(name, "\\'\"`") {
		return leadingIdentifier.FindString(name)
	}
	return name
}

var leadingIdentifier = regexp.MustCompile(`^[_\pL][_\pL\pN]*`)

// hasEmbedOption reports whether the tag moves the content of the field into the object of its struct.
func hasEmbedOption(field reflect.StructField) bool {
	return field.IsExported() && tagName(field) == "" && slices.Contains(strings.Split(field.Tag.Get("json"), ",")[1:], "embed")
}

func indirect(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

func mayOmit(t reflect.Type, options []string) bool {
	isNeverEmpty := t.Kind() == reflect.Struct || t.Kind() == reflect.Array && t.Len() > 0
	return slices.Contains(options, "omitzero") || slices.Contains(options, "omitempty") && !isNeverEmpty
}
