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

// codec decodes any protobuf envelope (runtime.Unknown). It copies each object twice, so this file encodes and
// decodes the usual form of the envelope directly.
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
	envelopePrefixCap = 128
	envelopeSuffix    = "\x1a\x00\x22\x00" // the empty contentEncoding and contentType fields
)

// Encode returns the stored and transmitted form of o: Kubernetes' protobuf encoding of the external version, in
// the usual envelope and without resourceVersion. Custom resources and the kinds of troupe.sh are encoded as JSON.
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
	prefix := appendEnvelopePrefix(k, make([]byte, 0, envelopePrefixCap))
	prefix = protowire.AppendVarint(prefix, uint64(size))
	// Allocate the result once, and marshal the object into its place after the prefix.
	data := make([]byte, len(prefix)+size, len(prefix)+size+len(envelopeSuffix))
	copy(data, prefix)
	if _, err := o.(message).MarshalToSizedBuffer(data[len(prefix):]); err != nil {
		return nil, fmt.Errorf("encode %s: %w", KeyOf(o), err)
	}
	return append(data, envelopeSuffix...), nil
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
	// A quantity caches its string when it is first encoded. Trigger that write before readers share the object.
	if m, ok := o.(message); ok {
		m.Size()
	}
	o.GetObjectKind().SetGroupVersionKind(k.GroupVersionKind)
	o.SetResourceVersion(strconv.FormatUint(seq, 10))
	return o, nil
}

// Same reports whether two objects of a built-in kind have the same encoding and resourceVersion. It is much
// faster than a comparison by reflection.
func Same(a, b Object) bool {
	if _, ok := a.(message); !ok {
		encodedA, errA := Encode(a)
		encodedB, errB := Encode(b)
		return errA == nil && errB == nil && bytes.Equal(encodedA, encodedB) && a.GetResourceVersion() == b.GetResourceVersion()
	}
	if a.(message).Size() != b.(message).Size() {
		return false
	}
	encodedA, errA := a.(message).Marshal()
	encodedB, errB := b.(message).Marshal()
	return errA == nil && errB == nil && bytes.Equal(encodedA, encodedB)
}

func unmarshal(k *Kind, value []byte, into Object) error {
	if k.JSON {
		return json.Unmarshal(value, into)
	}
	prefix := appendEnvelopePrefix(k, make([]byte, 0, envelopePrefixCap))
	if rest, usual := bytes.CutPrefix(value, prefix); usual {
		if object, n := protowire.ConsumeBytes(rest); n >= 0 && string(rest[n:]) == envelopeSuffix {
			return into.(message).Unmarshal(object)
		}
	}
	got, _, err := codec.Decode(value, nil, into)
	if err == nil && got != runtime.Object(into) {
		return fmt.Errorf("unexpected type %T", got)
	}
	return err
}

// appendEnvelopePrefix appends the part of an envelope that precedes the object's length.
func appendEnvelopePrefix(k *Kind, to []byte) []byte {
	version := k.GroupVersion().String()
	const tagBytes = 2 // one each for typeVersion and typeKind
	typeSize := tagBytes + protowire.SizeBytes(len(version)) + protowire.SizeBytes(len(k.Kind))
	to = append(to, Magic...)
	to = protowire.AppendTag(to, envelopeType, protowire.BytesType)
	to = protowire.AppendVarint(to, uint64(typeSize))
	to = protowire.AppendTag(to, typeVersion, protowire.BytesType)
	to = protowire.AppendString(to, version)
	to = protowire.AppendTag(to, typeKind, protowire.BytesType)
	to = protowire.AppendString(to, k.Kind)
	return protowire.AppendTag(to, envelopeObject, protowire.BytesType)
}

// Shallow returns a shallow copy of o, on which the caller can set scalar metadata fields.
func Shallow(o Object) Object {
	if c, ok := o.(*Custom); ok { // its metadata is a nested map
		return c.DeepCopyObject().(Object)
	}
	c := reflect.New(reflect.TypeOf(o).Elem())
	c.Elem().Set(reflect.ValueOf(o).Elem())
	return c.Interface().(Object)
}
