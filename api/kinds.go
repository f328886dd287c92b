package api

import (
	"fmt"
	"reflect"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// Kind describes a kind of API object.
type Kind struct {
	schema.GroupVersionKind        // the storage version
	Resource                string // plural, as in URLs
	Singular                string
	Namespaced              bool
	New                     func() Object // an empty object

	// Idle explains why objects of this kind are stored but have no effect. It is empty if they have one.
	Idle string
	// JSON is set for the built-in kinds that have no protobuf encoding: those of troupe.sh.
	JSON bool

	upstream bool // left to Kubernetes' own code, which knows every field
}

// GroupResource is the kind's resource with its group.
func (k *Kind) GroupResource() schema.GroupResource {
	return schema.GroupResource{Group: k.Group, Resource: k.Resource}
}

// Key names an object of this kind.
func (k *Kind) Key(namespace, name string) Key {
	return Key{Resource: k.GroupResource().String(), Namespace: namespace, Name: name}
}

var byType, byResource = func() (map[reflect.Type]*Kind, map[string]*Kind) {
	t, r := map[reflect.Type]*Kind{}, map[string]*Kind{}
	for _, k := range kinds {
		t[reflect.TypeOf(k.New())] = k
		r[k.GroupResource().String()] = k
	}
	return t, r
}()

// Kinds returns every built-in kind, in a fixed order. For custom resources, use the journal's state.
func Kinds() []*Kind { return kinds }

// KindOf returns the kind of o, or nil if it is unknown.
func KindOf(o runtime.Object) *Kind {
	if c, ok := o.(*Custom); ok {
		return c.kind()
	}
	return byType[reflect.TypeOf(o)]
}

// KindFor is the built-in kind of a [Key]'s resource; nil if there is none.
func KindFor(resource string) *Kind { return byResource[resource] }

// KeyOf returns the key of o. It panics if the kind is unknown, which is a bug in the caller.
func KeyOf(o Object) Key {
	if c, ok := o.(*Custom); ok {
		return Key{Resource: c.Resource, Namespace: c.GetNamespace(), Name: c.GetName()}
	}
	k := KindOf(o)
	if k == nil {
		panic(fmt.Errorf("key of %T: no such kind", o))
	}
	return k.Key(o.GetNamespace(), o.GetName())
}
