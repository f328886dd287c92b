package storedjson

import (
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"time"
	"unicode/utf8"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// message is a type with a protobuf message of its own.
type message interface{ Unmarshal([]byte) error }

func implements[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}

func isMessage(t reflect.Type) bool { return implements[message](t) }

func hasMarshaler(t reflect.Type) bool {
	return implements[json.Marshaler](t) || implements[encoding.TextMarshaler](t)
}

// marshalerWriterFor returns the writer for a type that defines its own JSON. Only the two types that every
// object's metadata has are worth a shortcut.
func marshalerWriterFor(t reflect.Type) valueWriter {
	switch {
	case t == reflect.TypeFor[metav1.Time]():
		return writeTime
	case t == reflect.TypeFor[metav1.FieldsV1]():
		return writeManagedFields
	case t.Kind() == reflect.Struct && isMessage(t):
		return func(e *Encoder, v wireValue) bool {
			return e.decodeAndMarshal(v, reflect.New(t).Interface().(message))
		}
	}
	return unsupported
}

func (e *Encoder) decodeAndMarshal(v wireValue, into message) bool {
	return v.isBytes && into.Unmarshal(v.bytes) == nil && e.marshal(into)
}

func (e *Encoder) marshal(value any) bool {
	encoded, err := json.Marshal(value)
	e.out = append(e.out, encoded...)
	return err == nil
}

func writeTime(e *Encoder, v wireValue) bool {
	var t metav1.Time
	if !v.isBytes || t.Unmarshal(v.bytes) != nil {
		return false
	}
	if t.IsZero() {
		e.out = append(e.out, "null"...)
		return true
	}
	e.out = append(e.out, '"')
	e.out = t.UTC().AppendFormat(e.out, time.RFC3339)
	e.out = append(e.out, '"')
	return true
}

// writeManagedFields copies the JSON in a FieldsV1. It validates that first, because a client can store arbitrary
// bytes in a template's metadata, and they must not add items to another client's list.
func writeManagedFields(e *Encoder, v wireValue) bool {
	const rawField = 1
	raw, rest := cutValue(v.bytes)
	onlyRaw := raw.number == rawField && len(rest) == 0
	if !onlyRaw || !isCompactObject(raw.bytes) {
		return e.decodeAndMarshal(v, &metav1.FieldsV1{})
	}
	e.out = append(e.out, raw.bytes...)
	return true
}

// isCompactObject reports whether text is a JSON object in which encoding/json has nothing to remove or escape.
func isCompactObject(text []byte) bool {
	mayChange := func(c byte) bool {
		isHTML := c == '<' || c == '>' || c == '&'
		return isHTML || c <= ' ' || c >= utf8.RuneSelf
	}
	return json.Valid(text) && text[0] == '{' && !slices.ContainsFunc(text, mayChange)
}
