package quantity

import (
	"bytes"
	"reflect"
	"slices"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer/json"
)

// jsonSerializers identifies Kubernetes' serializers that accept only JSON. Those for YAML have the same type.
var jsonSerializers = []runtime.Identifier{
	json.NewSerializerWithOptions(nil, nil, nil, json.SerializerOptions{}).Identifier(),
	json.NewSerializerWithOptions(nil, nil, nil, json.SerializerOptions{Strict: true}).Identifier(),
}

// Decoder wraps d to reject objects with an unsafe quantity. types creates the objects of the kinds that d
// decodes.
func Decoder(d runtime.Decoder, types runtime.ObjectCreater) runtime.Decoder {
	return decoder{d, types}
}

type decoder struct {
	runtime.Decoder
	types runtime.ObjectCreater
}

// Decode implements [runtime.Decoder].
func (d decoder) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	if kind, err := d.check(data, defaults, into); err != nil {
		return nil, kind, err
	}
	return d.Decoder.Decode(data, defaults, into)
}

// check looks for unsafe quantities in data. The kind that data names decides where they can be, whatever kind
// the caller expects.
func (d decoder) check(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (*schema.GroupVersionKind, error) {
	if d.acceptsOnlyJSON() && !suspicious(data) { // first, because finding the kind means parsing all the text
		return nil, nil
	}
	var raw runtime.Unknown
	_, kind, err := d.Decoder.Decode(data, defaults, &raw)
	if err != nil {
		return nil, nil // the decoder reports the error
	}
	isProtobuf := bytes.HasPrefix(data, []byte("k8s\x00")) // the magic number of Kubernetes' encoding
	for _, target := range d.targetTypes(*kind, into) {
		if !containsQuantity(target) {
			continue
		}
		if isProtobuf {
			err = Protobuf(deref(target), raw.Raw)
		} else {
			err = JSON(target, data)
		}
		if err != nil {
			return kind, err
		}
	}
	return kind, nil
}

func (d decoder) acceptsOnlyJSON() bool {
	serializer, ok := d.Decoder.(runtime.Serializer)
	return ok && slices.Contains(jsonSerializers, serializer.Identifier())
}

// targetTypes returns the types that a body of that kind can be decoded into. That is usually one: Kubernetes'
// serializers prefer into only if its type is not registered.
func (d decoder) targetTypes(kind schema.GroupVersionKind, into runtime.Object) []reflect.Type {
	// The serializers complete the kind from into. A patch can remove either part of it.
	intoKind, registered := d.registeredKind(into)
	if kind.Kind == "" {
		kind.Kind = intoKind.Kind
	}
	if kind.Version == "" {
		kind.Group, kind.Version = intoKind.Group, intoKind.Version
	}
	named, err := d.types.New(kind)
	switch {
	case err != nil:
		return []reflect.Type{reflect.TypeOf(into)}
	case into == nil || registered:
		return []reflect.Type{reflect.TypeOf(named)}
	default: // the serializer's scheme can differ from d.types
		return []reflect.Type{reflect.TypeOf(named), reflect.TypeOf(into)}
	}
}

// registeredKind returns the kind of o's type in d.types, if it has one. o can be nil.
func (d decoder) registeredKind(o runtime.Object) (schema.GroupVersionKind, bool) {
	typer, ok := d.types.(runtime.ObjectTyper)
	if !ok || o == nil {
		return schema.GroupVersionKind{}, false
	}
	kinds, _, err := typer.ObjectKinds(o)
	if err != nil {
		return schema.GroupVersionKind{}, false
	}
	return kinds[0], true
}
