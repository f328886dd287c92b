package api

import (
	"fmt"
	"reflect"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// Kind is what is known of one kind of object.
type Kind struct {
	schema.GroupVersionKind        // in which objects are stored
	Resource                string // plural, as in URLs
	Singular                string
	Namespaced              bool
	New                     func() Object // an empty object

	// Idle says what does not come of an object yet; empty: Troupe acts on it.
	Idle string
	// JSON is set for the built-in kinds that have no protobuf encoding: those of troupe.sh.
	JSON bool

	theirs bool // Kubernetes' own code acts on it, with every field of it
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

// Kinds lists every built-in kind, in a fixed order. Those that a cluster's users have
// defined a state of its journal knows, as it does what follows.
func Kinds() []*Kind { return kinds }

// KindOf is the kind of an object; nil if Troupe does not have it.
func KindOf(o runtime.Object) *Kind {
	if c, ok := o.(*Custom); ok {
		return c.kind()
	}
	return byType[reflect.TypeOf(o)]
}

// KindFor is the built-in kind of a [Key]'s resource; nil if there is none.
func KindFor(resource string) *Kind { return byResource[resource] }

// KeyOf names an object. One of a kind that Troupe does not have is a bug of
// the caller, and panics.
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
