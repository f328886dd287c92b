package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
)

// codec reads envelopes of any shape. The usual one is made and opened here: codec copies
// each object twice for that.
var codec = func() *protobuf.Serializer {
	stored := runtime.NewScheme()
	for _, k := range kinds {
		stored.AddKnownTypeWithName(k.GroupVersionKind, k.New())
	}
	return protobuf.NewSerializer(stored, stored)
}()

// message is implemented by all of Kubernetes' kinds.
type message interface {
	Size() int
	Marshal() ([]byte, error)
	MarshalToSizedBuffer([]byte) (int, error)
	Unmarshal([]byte) error
}

const (
	envelopeRoom = 128
	closing      = "\x1a\x00\x22\x00" // of an envelope: it names no encoding and no type of content
)

// Encode is the object as it is kept and sent: Kubernetes' protobuf encoding
// of its external version with the usual envelope, without resourceVersion. One of
// a custom resource or of the group troupe.sh is JSON.
func Encode(o Object) ([]byte, error) {
	if c, ok := o.(*Custom); ok {
		return c.encode()
	}
	k := KindOf(o)
	if k == nil {
		return nil, fmt.Errorf("encode %T: no such kind", o)
	}
	if k.JSON {
		return encodeJSON(k, o)
	}
	if o.GetResourceVersion() != "" {
		o = Shallow(o)
		o.SetResourceVersion("")
	}
	size := o.(message).Size()
	data := openingOf(k, make([]byte, 0, envelopeRoom))
	data = protowire.AppendVarint(data, uint64(size))
	data = append(make([]byte, 0, len(data)+size+len(closing)), data...)
	if _, err := o.(message).MarshalToSizedBuffer(data[len(data) : len(data)+size]); err != nil {
		return nil, fmt.Errorf("encode %s: %w", KeyOf(o), err)
	}
	return append(data[:len(data)+size], closing...), nil
}

// Decode is the inverse of [Encode] for the object of that key; seq becomes its
// resourceVersion.
func Decode(key Key, value []byte, seq uint64) (Object, error) {
	k := KindFor(key.Resource)
	if k == nil && IsCustom(key.Resource) {
		return decodeCustom(key, value, seq)
	}
	if k == nil {
		return nil, fmt.Errorf("decode %s: no such kind", key)
	}
	o := k.New()
	if err := unmarshal(k, value, o); err != nil {
		return nil, fmt.Errorf("decode %s: %w", key, err)
	}
	// A quantity remembers its text when it is first encoded. That is a write, and has to
	// be over before readers share the object.
	if m, ok := o.(message); ok {
		m.Size()
	}
	o.GetObjectKind().SetGroupVersionKind(k.GroupVersionKind)
	o.SetResourceVersion(strconv.FormatUint(seq, 10))
	return o, nil
}

// Same tells whether two objects of a built-in kind are stored alike, and have one version. It
// is far quicker than a comparison by reflection.
func Same(a, b Object) bool {
	if _, ok := a.(message); !ok {
		one, err := Encode(a)
		other, also := Encode(b)
		return err == nil && also == nil && bytes.Equal(one, other) && a.GetResourceVersion() == b.GetResourceVersion()
	}
	if a.(message).Size() != b.(message).Size() {
		return false
	}
	one, err := a.(message).Marshal()
	other, also := b.(message).Marshal()
	return err == nil && also == nil && bytes.Equal(one, other)
}

func unmarshal(k *Kind, value []byte, into Object) error {
	if k.JSON {
		return json.Unmarshal(value, into)
	}
	if rest, usual := bytes.CutPrefix(value, openingOf(k, make([]byte, 0, envelopeRoom))); usual {
		if object, n := protowire.ConsumeBytes(rest); n >= 0 && string(rest[n:]) == closing {
			return into.(message).Unmarshal(object)
		}
	}
	got, _, err := codec.Decode(value, nil, into)
	if err == nil && got != runtime.Object(into) {
		return fmt.Errorf("unexpected type %T", got)
	}
	return err
}

// openingOf appends what stands in an envelope before the length of its object.
func openingOf(k *Kind, to []byte) []byte {
	version := k.GroupVersion().String()
	to = protowire.AppendTag(append(to, Magic...), envelopeType, protowire.BytesType)
	to = protowire.AppendVarint(to, uint64(2+protowire.SizeBytes(len(version))+protowire.SizeBytes(len(k.Kind))))
	to = protowire.AppendString(protowire.AppendTag(to, typeVersion, protowire.BytesType), version)
	to = protowire.AppendString(protowire.AppendTag(to, typeKind, protowire.BytesType), k.Kind)
	return protowire.AppendTag(to, envelopeObject, protowire.BytesType)
}

// Shallow is a copy of o that shares everything below its first level, which
// is enough to set plain fields of its metadata.
func Shallow(o Object) Object {
	if c, ok := o.(*Custom); ok { // whose metadata is a level further down
		return c.DeepCopyObject().(Object)
	}
	c := reflect.New(reflect.TypeOf(o).Elem())
	c.Elem().Set(reflect.ValueOf(o).Elem())
	return c.Interface().(Object)
}
