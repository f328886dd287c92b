// Package storedjson converts stored objects from protobuf to JSON without decoding them, guided by the struct tags
// of their Go types. The result has the same bytes as that of Kubernetes' encoder, which is encoding/json.
//
// The package has no rules for single kinds. A value with an unknown marshaler is decoded and passed to that encoder,
// and so is a whole object that has an unknown field or layout.
package storedjson

import (
	"encoding/json"
	"fmt"
	"reflect"

	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
)

// Encoder converts the objects of one kind. It reuses its buffers, so it is not safe for concurrent use.
type Encoder struct {
	layout *layout
	item   []byte   // the current object in protobuf, with its resourceVersion
	out    []byte   // the JSON so far
	spans  [][]byte // a stack with the bytes of each field of the open messages
}

// NewEncoder returns an Encoder for a kind that is stored as protobuf.
func NewEncoder(kind *api.Kind) *Encoder {
	layouts.Lock()
	defer layouts.Unlock()
	return &Encoder{layout: layoutOf(reflect.TypeOf(kind.New()).Elem())}
}

// AppendItem appends a value of [api.Encode] as an item of a JSON list: with seq as its resourceVersion, and without
// kind and apiVersion.
func (e *Encoder) AppendItem(list []byte, key api.Key, value []byte, seq uint64) ([]byte, error) {
	if out, ok := e.transcode(list, value, seq); ok {
		return out, nil
	}
	o, err := api.Decode(key, value, seq)
	if err != nil {
		return nil, err
	}
	o.GetObjectKind().SetGroupVersionKind(schema.GroupVersionKind{})
	item, err := json.Marshal(o)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", key, err)
	}
	return append(list, item...), nil
}

// transcode is AppendItem without the fallback.
func (e *Encoder) transcode(list, value []byte, seq uint64) (out []byte, ok bool) {
	var err error
	if e.item, err = api.AppendItem(e.item[:0], value, seq); err != nil {
		return nil, false
	}
	e.out, e.spans = list, e.spans[:0]
	object, _ := cutValue(e.item)
	ok = e.layout.writeObject(e, object)
	return e.out, ok
}

// closeWith ends an array or object, each of whose members was written with a trailing comma.
func (e *Encoder) closeWith(bracket byte) {
	if last := len(e.out) - 1; e.out[last] == ',' {
		e.out = e.out[:last]
	}
	e.out = append(e.out, bracket)
}

// wireValue is one occurrence of a field in a protobuf message.
type wireValue struct {
	number   protowire.Number
	isVarint bool
	isBytes  bool
	varint   uint64
	bytes    []byte
}

// cutValue splits off the first value of a message. It returns zero results if that is malformed, or is neither a
// varint nor length-delimited.
func cutValue(message []byte) (v wireValue, rest []byte) {
	number, wireType, n := protowire.ConsumeTag(message)
	if n < 0 {
		return wireValue{}, nil
	}
	v.number, rest = number, message[n:]
	switch wireType {
	case protowire.VarintType:
		v.isVarint = true
		v.varint, n = protowire.ConsumeVarint(rest)
	case protowire.BytesType:
		v.isBytes = true
		v.bytes, n = protowire.ConsumeBytes(rest)
	default:
		return wireValue{}, nil
	}
	if n < 0 {
		return wireValue{}, nil
	}
	return v, rest[n:]
}
