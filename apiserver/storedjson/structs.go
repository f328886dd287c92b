package storedjson

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
)

// layouts holds the struct types of the kinds that have been listed. A complete layout never changes.
var layouts = struct {
	sync.Mutex
	byType map[reflect.Type]*layout
}{byType: map[reflect.Type]*layout{}}

// layout describes how a struct's message becomes a JSON object.
type layout struct {
	fields      []field                  // in the order of the JSON
	byNumber    map[protowire.Number]int // indexes into fields
	unsupported bool
}

// field describes one field of a struct.
type field struct {
	inline *layout // of an embedded struct, which needs nothing else

	key     string // quoted, with its colon
	write   spanWriter
	absent  []byte // the JSON if the message lacks the field; nil omits it
	omitted []byte // the JSON of a stored value that omitempty or omitzero leaves out
}

// layoutOf returns the layout of a struct type. The caller must have locked layouts.
func layoutOf(t reflect.Type) *layout {
	if l := layouts.byType[t]; l != nil {
		return l
	}
	l := &layout{byNumber: map[protowire.Number]int{}, unsupported: hasMarshaler(t)}
	layouts.byType[t] = l // before its fields, because a type can contain itself
	for declared := range t.Fields() {
		f, ok := newField(declared)
		if !ok {
			l.unsupported = true
		}
		if number := fieldNumber(declared); number.IsValid() {
			l.byNumber[number] = len(l.fields)
		}
		l.fields = append(l.fields, f)
	}
	return l
}

// fieldNumber reads a tag such as "bytes,1,opt,name=metadata". It returns 0 for a field that is not stored.
func fieldNumber(declared reflect.StructField) protowire.Number {
	_, rest, _ := strings.Cut(declared.Tag.Get("protobuf"), ",")
	digits, _, _ := strings.Cut(rest, ",")
	number, _ := strconv.Atoi(digits)
	return protowire.Number(number)
}

func newField(declared reflect.StructField) (f field, supported bool) {
	t := declared.Type
	tag := strings.Split(declared.Tag.Get("json"), ",")
	name, options := tag[0], tag[1:]
	if name == "" && declared.Anonymous && t.Kind() == reflect.Struct {
		return field{inline: layoutOf(t)}, true
	}
	named := declared.IsExported() && name != "" && name != "-"
	zero, err := json.Marshal(reflect.New(t).Interface())
	if !named || err != nil || slices.Contains(options, "string") {
		return field{}, false
	}
	f = field{key: `"` + name + `":`, write: spanWriterFor(t)}
	omitEmpty := slices.Contains(options, "omitempty") && t.Kind() != reflect.Struct
	switch {
	case !omitEmpty && !slices.Contains(options, "omitzero"):
		f.absent = zero
	case omitEmpty && t == bytesType:
		f.omitted = []byte(`""`)
	case t.Kind() != reflect.Pointer: // a stored pointer is never nil
		f.omitted = zero
	}
	return f, true
}

// writeObject is the struct's valueWriter.
func (l *layout) writeObject(e *Encoder, v wireValue) bool {
	e.out = append(e.out, '{')
	ok := v.isBytes && l.writeMembers(e, v.bytes)
	e.closeWith('}')
	return ok
}

func (l *layout) writeMembers(e *Encoder, message []byte) bool {
	base := len(e.spans)
	e.spans = append(e.spans, make([][]byte, len(l.fields))...)
	spans := e.spans[base:]
	if l.unsupported || !l.split(message, spans) {
		return false
	}
	for i, span := range spans {
		if !l.fields[i].writeMember(e, span) {
			return false
		}
	}
	e.spans = e.spans[:base]
	return true
}

// split sets spans[i] to the part of message with the values of l.fields[i]. It fails on an unknown field, and
// unless the fields are sorted by number, as Kubernetes writes them.
func (l *layout) split(message []byte, spans [][]byte) bool {
	var current protowire.Number
	var fromCurrent []byte // the message from the first value of the current field
	for len(message) > 0 {
		v, rest := cutValue(message)
		i, known := l.byNumber[v.number]
		if !known || v.number < current {
			return false
		}
		if v.number > current {
			current, fromCurrent = v.number, message
		}
		spans[i] = fromCurrent[:len(fromCurrent)-len(rest)]
		message = rest
	}
	return true
}

// writeMember writes the field's key, its value and a comma, unless JSON omits the field.
func (f *field) writeMember(e *Encoder, span []byte) bool {
	if f.inline != nil {
		v, rest := cutValue(span)
		return !v.isVarint && len(rest) == 0 && f.inline.writeMembers(e, v.bytes)
	}
	if span == nil && f.absent == nil {
		return true
	}
	start := len(e.out)
	e.out = append(e.out, f.key...)
	if span == nil {
		e.out = append(e.out, f.absent...)
	} else if !f.write(e, span) {
		return false
	}
	if written := e.out[start+len(f.key):]; bytes.Equal(written, f.omitted) {
		e.out = e.out[:start]
	} else {
		e.out = append(e.out, ',')
	}
	return true
}
