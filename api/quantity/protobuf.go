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

// The wire types of protobuf, which are the low three bits of a field's tag.
const (
	wireVarint     = 0
	wireFixed64    = 1
	wireBytes      = 2 // length-delimited: a string or a nested message
	wireStartGroup = 3
	wireEndGroup   = 4
	wireFixed32    = 5
)

// Protobuf returns [ErrEndless] if an encoded message of type t has a resource.Quantity that is too
// expensive to parse. It parses like Kubernetes' decoder, which accepts numbers that the protobuf
// library rejects, and stops where that decoder would fail.
func Protobuf(t reflect.Type, data []byte) error {
	for len(data) > 0 {
		tag, rest, ok := varint(data)
		length := uint64(0)
		wireType := tag & 7
		switch wireType {
		case wireVarint:
			if ok {
				_, rest, ok = varint(rest)
			}
		case wireFixed64:
			length = 8
		case wireBytes:
			if ok {
				length, rest, ok = varint(rest)
			}
		case wireStartGroup, wireEndGroup:
		case wireFixed32:
			length = 4
		default:
			ok = false
		}
		ok = ok && length <= uint64(len(rest))
		inMapOfMessages := t.Kind() == reflect.Map && messageType(t.Elem()) != nil
		if inMapOfMessages && (!ok || wireType != wireBytes) {
			return errMapEntry
		} else if !ok {
			return nil // Kubernetes' decoder reports the error
		}
		value, number := rest[:length], int32(tag>>3)
		data = rest[length:]
		if wireType != wireBytes {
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
		if parts := strings.Split(f.Tag.Get("protobuf"), ","); len(parts) > 1 { // such as "bytes,1,opt,name=metadata"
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
