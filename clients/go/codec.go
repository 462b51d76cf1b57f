package idemd

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"unicode/utf8"
)

// Codec converts values to results and back. Both methods get a *T, and must be safe for concurrent use.
// The executor reports only the type of a codec's error, because its text can quote the result.
//
// The default codec uses encoding/json, and decodes a number in an interface as [json.Number].
// It rejects data that JSON would lose: invalid UTF-8, hidden fields, and unexported fields without the tag `json:"-"`.
// The error is [ErrInvalid] before the work if T shows the fault, and otherwise [ErrUnstorable].
//
// A struct may gain or lose fields while results are stored. A result is [ErrUndecodable] if it shows both, as after a rename:
// it has an unknown field, and lacks one that the struct always writes.
type Codec interface {
	// Marshal encodes the value that pointer points to.
	Marshal(pointer any) ([]byte, error)
	// Unmarshal decodes data into the zero value that pointer points to.
	Unmarshal(data []byte, pointer any) error
}

// Raw is a type for T whose bytes bypass the [Codec].
type Raw []byte

// checkCodec fails if the default codec would lose data of every value of T.
func checkCodec[T any](codec Codec) *Error {
	if _, isJSON := codec.(jsonCodec); isJSON {
		if err := checkResultType(reflect.TypeFor[T]()); err != nil {
			return fail(ErrInvalid, err)
		}
	}
	return nil
}

func marshal[T any](codec Codec, value T) ([]byte, error) {
	if raw, ok := any(&value).(*Raw); ok {
		return *raw, nil
	}
	data, err := codec.Marshal(&value)
	return data, redact[T]("encode", err)
}

func unmarshal[T any](codec Codec, data []byte) (value T, err error) {
	if raw, ok := any(&value).(*Raw); ok {
		*raw = data
	} else {
		err = codec.Unmarshal(data, &value)
	}
	return value, redact[T]("decode", err)
}

func redact[T any](verb string, err error) error {
	if _, isOwn := err.(jsonError); err == nil || isOwn {
		return err
	}
	return fmt.Errorf("the codec cannot %s %v (%T)", verb, reflect.TypeFor[T](), err)
}

// jsonError quotes no data.
type jsonError string

func (e jsonError) Error() string { return string(e) }

type jsonCodec struct{}

func (jsonCodec) Marshal(pointer any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	// The encoder runs first, because it rejects cycles.
	if err := encoder.Encode(pointer); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), checkValue(reflect.ValueOf(pointer))
}

func (jsonCodec) Unmarshal(data []byte, pointer any) error {
	if err := decodeJSON(data, pointer); err != nil {
		return err
	}
	var stored any
	if err := decodeJSON(data, &stored); err != nil {
		return err
	}
	return checkRenamed(reflect.TypeOf(pointer), stored)
}

func decodeJSON(data []byte, pointer any) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if err := decoder.Decode(pointer); err != nil {
		return err
	}
	if len(bytes.TrimSpace(data[decoder.InputOffset():])) > 0 {
		return jsonError("the result has data after its JSON value")
	}
	return nil
}

// perType caches the results of compute, because reflection on types is slow.
func perType[V any](compute func(reflect.Type) V) func(reflect.Type) V {
	var cache sync.Map
	return func(t reflect.Type) V {
		cached, ok := cache.Load(t)
		if !ok {
			cached, _ = cache.LoadOrStore(t, new(compute(t)))
		}
		return *cached.(*V)
	}
}

// shape says how encoding/json treats a type.
type shape struct {
	marshals, pointerMarshals bool
	fields                    []int // the encoded fields of a struct
	err                       error // A struct loses a field, or a map loses a key.
}

var shapeOf = perType(func(t reflect.Type) shape {
	// json.Number has a marshaler, but that one writes the whole value.
	if t == reflect.TypeFor[json.Number]() {
		return shape{}
	}
	marshals := func(t reflect.Type) bool {
		// An import of encoding/json/v2 would break a build with GOEXPERIMENT=nojsonv2.
		_, streams := t.MethodByName("MarshalJSONTo")
		return streams || t.Implements(reflect.TypeFor[json.Marshaler]()) ||
			t.Implements(reflect.TypeFor[encoding.TextMarshaler]()) || t.Implements(reflect.TypeFor[encoding.TextAppender]())
	}
	s := shape{marshals: marshals(t), pointerMarshals: marshals(reflect.PointerTo(t))}
	if t.Kind() == reflect.Map {
		// In a map[any]T, the keys 1 and "1" would get the same name.
		if key := t.Key(); key.Kind() != reflect.String && (key.Kind() < reflect.Int || key.Kind() > reflect.Uintptr) && !marshals(key) {
			s.err = jsonError(fmt.Sprintf("JSON can lose the keys of %v; use strings or integers as keys", t))
		}
	}
	if t.Kind() != reflect.Struct {
		return s
	}
	for field := range t.Fields() {
		switch {
		case field.Tag.Get("json") == "-" || field.Name == "_":
		case hasEmbedOption(field) && indirect(field.Type).Kind() != reflect.Struct:
			s.err = jsonError(fmt.Sprintf("JSON can confuse the entries of %s with the fields of %v; remove the option embed", field.Name, t))
		case field.IsExported() || field.Anonymous && field.Type.Kind() == reflect.Struct:
			s.fields = append(s.fields, field.Index[0])
		default:
			s.err = jsonError(fmt.Sprintf("JSON loses the field %s of %v; export it, tag it `json:\"-\"`, or use another type or codec", field.Name, t))
		}
	}
	for _, index := range s.fields {
		// The promoted method of an embedded time.Time encodes only that time.
		if field := t.Field(index); field.Anonymous && len(s.fields) > 1 && (marshals(field.Type) || marshals(reflect.PointerTo(field.Type))) {
			return shape{err: jsonError(fmt.Sprintf("JSON can lose the fields of %v beside the embedded %v; name that field", t, field.Type))}
		}
	}
	if name := duplicateName(t, map[any]bool{}); name != "" {
		s.err = jsonError(fmt.Sprintf("JSON loses a field of %v, because two fields have the name %s", t, name))
	}
	return s
})

// duplicateName searches a struct and its embedded structs. seen has the names and the embedded types.
func duplicateName(t reflect.Type, seen map[any]bool) (duplicate string) {
	for field := range t.Fields() {
		tag := tagName(field)
		name, inner := cmp.Or(tag, field.Name), indirect(field.Type)
		switch isEmbedded := (field.Anonymous || hasEmbedOption(field)) && tag == "" && inner.Kind() == reflect.Struct; {
		case field.Tag.Get("json") == "-" || field.Name == "_":
		case isEmbedded && !seen[inner]:
			seen[inner] = true
			duplicate = cmp.Or(duplicate, duplicateName(inner, seen))
		case isEmbedded || seen[name]:
			return name
		default:
			seen[name] = true
		}
	}
	return duplicate
}

var checkResultType = perType(func(t reflect.Type) error { return checkType(t, map[reflect.Type]bool{}) })

// isExact says whether JSON restores every value of a type that checkValue accepts.
var isExact = perType(hasOnlyScalars)

func hasOnlyScalars(t reflect.Type) bool {
	// A method can change the encoding or the decoding.
	if reflect.PointerTo(t).NumMethod() > 0 {
		return false
	}
	if t.Kind() != reflect.Struct {
		return t.Kind() == reflect.String || t.Kind() >= reflect.Bool && t.Kind() <= reflect.Uint64
	}
	for field := range t.Fields() {
		if !field.IsExported() || field.Tag.Get("json") == "-" || !hasOnlyScalars(field.Type) {
			return false
		}
	}
	return true
}

func checkType(t reflect.Type, seen map[reflect.Type]bool) error {
	s := shapeOf(t)
	if seen[t] || s.pointerMarshals {
		return nil
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return checkType(t.Elem(), seen)
	case reflect.Interface, reflect.Func, reflect.Chan, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		if t.Kind() != reflect.Interface || t.NumMethod() > 0 {
			return jsonError(fmt.Sprintf("JSON cannot restore the type %v; use another type or codec", t))
		}
	}
	for _, index := range s.fields {
		s.err = cmp.Or(s.err, checkType(t.Field(index).Type, seen))
	}
	return s.err
}

func checkValue(v reflect.Value) error {
	if !v.IsValid() {
		return nil
	}
	s := shapeOf(v.Type())
	if s.marshals || s.pointerMarshals && v.CanAddr() {
		return nil
	}
	err := s.err
	switch v.Kind() {
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			return jsonError("JSON changes a string that is not UTF-8; use []byte")
		}
	case reflect.Pointer, reflect.Interface:
		return checkValue(v.Elem())
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && v.Type().Elem().Kind() != reflect.Uint8; i++ {
			err = cmp.Or(err, checkValue(v.Index(i)))
		}
	case reflect.Map:
		for entry := v.MapRange(); entry.Next(); {
			err = cmp.Or(err, checkValue(entry.Key()), checkValue(entry.Value()))
		}
	case reflect.Struct:
		for _, index := range s.fields {
			err = cmp.Or(err, checkValue(v.Field(index)))
		}
	}
	return err
}

// Digest returns a fingerprint that is equal in all idemd libraries.
// It is the hexadecimal SHA-256 of a string, or else of compact JSON with sorted keys.
//
// Pass a list of strings and integers, such as []any{cardToken, cents}. Languages print fractions differently.
// A struct or a type with its own marshaler is [ErrInvalid], because its JSON can hide data. Pass id.String() for a UUID.
func Digest(value any) (string, error) {
	if v := reflect.ValueOf(value); v.Kind() == reflect.String && v.Type() != reflect.TypeFor[json.Number]() {
		return sha256Hex(v.String()), nil
	}
	data, err := marshal(jsonCodec{}, value)
	if err == nil {
		err = checkPlain(reflect.ValueOf(value))
	}
	if err != nil {
		return "", invalid("Digest: %w", err)
	}
	return sha256Hex(needlessEscapes.Replace(string(data))), nil
}

func checkPlain(v reflect.Value) (err error) {
	switch kind := v.Kind(); {
	case kind == reflect.Invalid:
	case kind == reflect.Pointer || kind == reflect.Interface:
		return checkPlain(v.Elem())
	case kind == reflect.Struct || shapeOf(v.Type()).pointerMarshals:
		return fmt.Errorf("the JSON of %v can hide data; pass strings, numbers, slices and maps", v.Type())
	case kind == reflect.Map || (kind == reflect.Slice || kind == reflect.Array) && v.Type().Elem() != reflect.TypeFor[byte]():
		for key, element := range v.Seq2() {
			err = cmp.Or(err, checkPlain(key), checkPlain(element))
		}
	}
	return err
}

// The first pair skips an escaped backslash.
var needlessEscapes = strings.NewReplacer(`\\`, `\\`, `\u2028`, "\u2028", `\u2029`, "\u2029")

func sha256Hex(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}
