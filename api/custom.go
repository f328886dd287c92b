package api

import (
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"strings"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// Definitions is the resource name of CustomResourceDefinitions (CRDs). A CRD's name is the [Key.Resource] of its
// objects.
const Definitions = "customresourcedefinitions.apiextensions.k8s.io"

// Custom is a custom resource object in its storage version. It is self-describing, so it can be decoded before
// its CRD is read and after the CRD is deleted.
type Custom struct {
	unstructured.Unstructured
	Resource string // as in [Key]
}

// DeepCopyObject implements [runtime.Object].
func (c *Custom) DeepCopyObject() runtime.Object {
	return &Custom{*c.DeepCopy(), c.Resource}
}

// IsCustom reports whether a [Key]'s resource could be a custom resource. Only the journal's state knows whether
// its CRD exists.
func IsCustom(resource string) bool {
	return strings.Contains(resource, ".") && byResource[resource] == nil
}

// Named returns an empty object with the kind, namespace and name of k.
func Named(k Key) Object {
	var o Object = &Custom{Resource: k.Resource}
	if kind := KindFor(k.Resource); kind != nil {
		o = kind.New()
	}
	o.SetNamespace(k.Namespace)
	o.SetName(k.Name)
	return o
}

// kind derives the kind from the object, without its CRD.
func (c *Custom) kind() *Kind {
	return customKind(c.Resource, c.GroupVersionKind(), c.GetNamespace() != "")
}

func customKind(resource string, gvk schema.GroupVersionKind, isNamespaced bool) *Kind {
	plural, group, _ := strings.Cut(resource, ".")
	gvk.Group = group
	return &Kind{
		GroupVersionKind: gvk, Resource: plural, Singular: strings.ToLower(gvk.Kind), Namespaced: isNamespaced,
		New: func() Object { return &Custom{Resource: resource} },
	}
}

// Defined returns the kind that the CRD o defines, or nil if o is not a CRD.
func Defined(o Object) *Kind {
	d, ok := o.(*apiextensionsv1.CustomResourceDefinition)
	if !ok {
		return nil
	}
	gvk := schema.GroupVersionKind{Kind: d.Spec.Names.Kind}
	for _, v := range d.Spec.Versions {
		if v.Storage {
			gvk.Version = v.Name
		}
	}
	k := customKind(d.Name, gvk, d.Spec.Scope == apiextensionsv1.NamespaceScoped)
	if d.Spec.Names.Singular != "" {
		k.Singular = d.Spec.Names.Singular
	}
	return k
}

// encode returns the object as JSON, without resourceVersion.
func (c *Custom) encode() ([]byte, error) {
	content := maps.Clone(c.Object)
	if meta, ok := content["metadata"].(map[string]any); ok {
		meta = maps.Clone(meta)
		delete(meta, "resourceVersion")
		content["metadata"] = meta
	}
	data, err := json.Marshal(content)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", KeyOf(c), err)
	}
	return data, nil
}

func decodeCustom(key Key, value []byte, seq uint64) (Object, error) {
	c := &Custom{Resource: key.Resource}
	if err := c.UnmarshalJSON(value); err != nil {
		return nil, fmt.Errorf("decode %s: %w", key, err)
	}
	c.SetResourceVersion(strconv.FormatUint(seq, 10))
	return c, nil
}
