// Package troupev1 defines the built-in API group troupe.sh/v1, in which Troupe's controllers store
// their state. API clients can only read it.
//
// A kind consists of a [Spec] type and a row in [Kinds]. Objects are stored and served as JSON, so
// no code is generated, and an agent that lacks a kind keeps its objects as custom resources.
package troupev1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Group is the name of the API group.
const Group = "troupe.sh"

// GroupVersion is the group's only version.
var GroupVersion = schema.GroupVersion{Group: Group, Version: "v1"}

// Kinds lists the kinds of the group.
var Kinds = []Kind{
	withSpec[ClusterImageSpec](Kind{
		Name: "ClusterImage", Resource: "clusterimages",
		Description: `ClusterImage is a pushed or loaded image for one architecture. Use "troupe image" to change it.`,
	}),
	withSpec[ClusterNetworkSpec](Kind{
		Name: "ClusterNetwork", Resource: "clusternetworks",
		Description: `ClusterNetwork has the IPv6 ranges and the source of the pod network. Use "troupe up" on a server to set them.`,
	}),
	withSpec[MeshSpec](Kind{
		Name: "Mesh", Resource: "meshes",
		Description: `Mesh is the state of the WireGuard mesh between the nodes. Use "troupe wireguard" to change it.`,
	}),
	withSpec[NotifierSpec](Kind{
		Name: "Notifier", Resource: "notifiers",
		Description: `Notifier is the delivery state of a notification destination. Use "troupe notify" to change destinations.`,
	}),
}

// Kind describes one kind of the group.
type Kind struct {
	Name, Resource, Description string
	Namespaced                  bool

	New     func() Any
	NewList func() runtime.Object
}

func withSpec[S Spec[S]](k Kind) Kind {
	k.New = func() Any { return &Object[S]{} }
	k.NewList = func() runtime.Object { return &List[S]{} }
	return k
}

// Spec is the content of a kind's objects. The doc tags of its fields become the OpenAPI descriptions.
type Spec[S any] interface {
	DeepCopy() S
	// Validate is called before an object is stored.
	Validate(path *field.Path) field.ErrorList
	// Columns returns the table columns between NAME and AGE. It is also called on the zero value.
	Columns() []Column
}

// Column is the name of a table column, and one object's value in that column.
type Column struct{ Name, Value string }

// Any is an [Object] of any kind.
type Any interface {
	runtime.Object
	metav1.Object
	Validate() field.ErrorList
	Columns() []Column
}

// Object is an object of the kind whose spec is S.
type Object[S Spec[S]] struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Spec              S `json:"spec"`
}

// Validate implements [Any].
func (o *Object[S]) Validate() field.ErrorList { return o.Spec.Validate(field.NewPath("spec")) }

// Columns implements [Any].
func (o *Object[S]) Columns() []Column { return o.Spec.Columns() }

// DeepCopyInto is also how a scheme converts between the internal and the external version.
func (o *Object[S]) DeepCopyInto(out *Object[S]) {
	*out = Object[S]{TypeMeta: o.TypeMeta, ObjectMeta: *o.DeepCopy(), Spec: o.Spec.DeepCopy()}
}

// DeepCopyObject implements [runtime.Object].
func (o *Object[S]) DeepCopyObject() runtime.Object {
	out := &Object[S]{}
	o.DeepCopyInto(out)
	return out
}

// List is the list type of [Object].
type List[S Spec[S]] struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`
	Items           []Object[S] `json:"items"`
}

// DeepCopyObject implements [runtime.Object].
func (l *List[S]) DeepCopyObject() runtime.Object {
	out := &List[S]{TypeMeta: l.TypeMeta, ListMeta: *l.DeepCopy(), Items: make([]Object[S], len(l.Items))}
	for i := range l.Items {
		l.Items[i].DeepCopyInto(&out.Items[i])
	}
	return out
}

// Install registers the kinds. The internal version has the same types as v1.
func Install(scheme *runtime.Scheme) {
	for _, gv := range []schema.GroupVersion{GroupVersion, {Group: Group, Version: runtime.APIVersionInternal}} {
		for _, k := range Kinds {
			scheme.AddKnownTypeWithName(gv.WithKind(k.Name), k.New())
			scheme.AddKnownTypeWithName(gv.WithKind(k.Name+"List"), k.NewList())
		}
	}
	metav1.AddToGroupVersion(scheme, GroupVersion)
}
