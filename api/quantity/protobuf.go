package quantity

import (
	"errors"
	"reflect"
	"strconv"
	"strings"
	"sync"
)

// errMapEntry refuses a map entry that Kubernetes' decoder would read differently: it ignores
// the wire types of key and value, and lets them extend beyond the entry.
var errMapEntry = errors.New("a map entry is not valid protobuf")

// Protobuf returns [ErrEndless] if an encoded message of type t has a resource.Quantity that is too
// expensive to parse. It parses like Kubernetes' decoder, which accepts numbers that the protobuf
// library rejects, and stops where that decoder would fail.
func Protobuf(t reflect.Type, data []byte) error {
	for len(data) > 0 {
		tag, rest, ok := varint(data)
		length := uint64(0)
		switch tag & 7 { // the wire type
		case 0: // varint
			if ok {
				_, rest, ok = varint(rest)
			}
		case 1: // fixed 64 bits
			length = 8
		case 2: // length-delimited: a string or a nested message
			if ok {
				length, rest, ok = varint(rest)
			}
		case 3, 4: // start and end of a group
		case 5: // fixed 32 bits
			length = 4
		default:
			ok = false
		}
		ok = ok && length <= uint64(len(rest))
		inMapOfMessages := t.Kind() == reflect.Map && messageType(t.Elem()) != nil
		if inMapOfMessages && (!ok || tag&7 != 2) {
			return errMapEntry
		} else if !ok {
			return nil
		}
		value, number := rest[:length], int32(tag>>3)
		data = rest[length:]
		if tag&7 != 2 {
			continue
		}
		if t == quantityType {
			if number == 1 && unsafeNumber.Match(value) { // field 1 is the Quantity's text
				return ErrEndless
			}
			continue
		}
		if nested := fieldsOf(t)[number]; nested != nil {
			if err := Protobuf(nested, value); err != nil {
				return err
			}
		}
	}
	return nil
}

var fieldCache sync.Map // reflect.Type → map[int32]reflect.Type

// fieldsOf returns the types of t's nested messages by field number. A map is encoded as entries whose field 2 is
// the value.
func fieldsOf(t reflect.Type) map[int32]reflect.Type {
	if fields, ok := fieldCache.Load(t); ok {
		return fields.(map[int32]reflect.Type)
	}
	fields := map[int32]reflect.Type{}
	if t.Kind() == reflect.Map {
		fields[2] = messageType(t.Elem())
	}
	for i := 0; t.Kind() == reflect.Struct && i < t.NumField(); i++ {
		f := t.Field(i)
		if parts := strings.Split(f.Tag.Get("protobuf"), ","); len(parts) > 1 {
			if number, err := strconv.ParseInt(parts[1], 10, 32); err == nil {
				fields[int32(number)] = messageType(f.Type)
			}
		}
	}
	fieldCache.Store(t, fields)
	return fields
}

// messageType returns the type of the messages that a field of type t holds; nil if it
// holds none.
func messageType(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() == reflect.Struct || t.Kind() == reflect.Map {
		return t
	}
	return nil
}

// varint decodes the protobuf varint at the start of b, ignoring overflow.
func varint(b []byte) (v uint64, rest []byte, ok bool) {
	for i := range min(len(b), 10) {
		v |= uint64(b[i]&0x7f) << (7 * i)
		if b[i] < 0x80 {
			return v, b[i+1:], true
		}
	}
	return 0, nil, false
}
