package storedjson

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"reflect"
	"strconv"
	"unicode/utf8"
)

// A writer appends JSON to e.out. If it returns false, e.out is invalid and the object needs the fallback.
type (
	valueWriter func(e *Encoder, v wireValue) bool
	spanWriter  func(e *Encoder, span []byte) bool // for all values of one field
)

// The field numbers of a protobuf map's entry.
const (
	entryKey   = 1
	entryValue = 2
)

var bytesType = reflect.TypeFor[[]byte]()

func spanWriterFor(t reflect.Type) spanWriter {
	canRepeat := t != bytesType && !hasMarshaler(t) && !isMessage(t)
	switch {
	case canRepeat && t.Kind() == reflect.Slice:
		return valueWriterFor(t.Elem()).writeArray
	case canRepeat && t.Kind() == reflect.Map && t.Key().Kind() == reflect.String:
		return valueWriterFor(t.Elem()).writeMap
	case t.Kind() == reflect.Pointer:
		return valueWriterFor(t.Elem()).writeSingle
	}
	return valueWriterFor(t).writeSingle
}

func (write valueWriter) writeSingle(e *Encoder, span []byte) bool {
	v, rest := cutValue(span)
	return len(rest) == 0 && write(e, v)
}

func (write valueWriter) writeArray(e *Encoder, span []byte) bool {
	e.out = append(e.out, '[')
	for len(span) > 0 {
		var v wireValue
		if v, span = cutValue(span); !write(e, v) {
			return false
		}
		e.out = append(e.out, ',')
	}
	e.closeWith(']')
	return true
}

// writeMap requires sorted keys, which Kubernetes writes in both encodings.
func (write valueWriter) writeMap(e *Encoder, span []byte) bool {
	e.out = append(e.out, '{')
	var previous []byte
	for len(span) > 0 {
		var entry wireValue
		entry, span = cutValue(span)
		key, rest := cutValue(entry.bytes)
		value, rest := cutValue(rest)
		isPair := key.number == entryKey && value.number == entryValue && len(rest) == 0
		sorted := previous == nil || bytes.Compare(previous, key.bytes) < 0
		if !isPair || !sorted || !writeString(e, key) {
			return false
		}
		e.out = append(e.out, ':')
		if !write(e, value) {
			return false
		}
		e.out = append(e.out, ',')
		previous = key.bytes
	}
	e.closeWith('}')
	return true
}

func valueWriterFor(t reflect.Type) valueWriter {
	if hasMarshaler(t) {
		return marshalerWriterFor(t)
	}
	if t == bytesType {
		return writeBase64
	}
	switch t.Kind() {
	case reflect.Struct:
		return layoutOf(t).writeObject
	case reflect.String:
		return writeString
	case reflect.Bool:
		return writeBool
	case reflect.Int32, reflect.Int64:
		return writeInt
	}
	return unsupported
}

func unsupported(*Encoder, wireValue) bool { return false }

func writeBool(e *Encoder, v wireValue) bool {
	e.out = strconv.AppendBool(e.out, v.varint != 0)
	return v.isVarint
}

// writeInt also serves int32, which protobuf sign-extends to 64 bits.
func writeInt(e *Encoder, v wireValue) bool {
	e.out = strconv.AppendInt(e.out, int64(v.varint), 10)
	return v.isVarint
}

func writeBase64(e *Encoder, v wireValue) bool {
	e.out = append(e.out, '"')
	e.out = base64.StdEncoding.AppendEncode(e.out, v.bytes)
	e.out = append(e.out, '"')
	return v.isBytes
}

// escaped holds encoding/json's form of each ASCII character in a string, and literal marks those that it leaves unchanged.
var escaped, literal = func() (escaped [utf8.RuneSelf]string, literal [256]bool) {
	for c := range rune(utf8.RuneSelf) {
		quoted, _ := json.Marshal(string(c)) // never fails for a string
		escaped[c] = string(quoted[1 : len(quoted)-1])
		literal[c] = escaped[c] == string(c)
	}
	return escaped, literal
}()

// writeString leaves text that is not ASCII to encoding/json.
func writeString(e *Encoder, v wireValue) bool {
	out := append(e.out, '"')
	text, copied := v.bytes, 0
	for i, c := range text {
		if literal[c] {
			continue
		}
		if c >= utf8.RuneSelf {
			return e.marshal(string(text))
		}
		out = append(out, text[copied:i]...)
		out = append(out, escaped[c]...)
		copied = i + 1
	}
	out = append(out, text[copied:]...)
	e.out = append(out, '"')
	return v.isBytes
}
