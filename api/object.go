// Package api defines the built-in kinds and how their objects are encoded and indexed.
// builtin_kinds.go has the table of kinds. The package has no actors and does no I/O.
//
// Nearly every package imports api, so it depends only on Kubernetes' API types. Defaulting
// and conversion are in api/kubescheme, and validation is in api/strategy.
package api

import (
	"cmp"
	"fmt"
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// Object is any object of the API in its external version (k8s.io/api/…/v1).
// One that was read from the registry is shared by all readers: never change
// it, DeepCopyObject it first.
type Object interface {
	runtime.Object
	metav1.Object
}

// VersionOf returns the resourceVersion of o as a number, or 0 if o was never stored. It panics on a malformed
// version, which the registry never assigns.
func VersionOf(o Object) uint64 {
	text := o.GetResourceVersion()
	if text == "" {
		return 0
	}
	version, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		panic(fmt.Errorf("resourceVersion of %s: %w", o.GetName(), err))
	}
	return version
}

// Key names one object of the whole cluster.
type Key struct {
	Resource  string // "pods", "replicationcontrollers"; of a named group, "deployments.apps"
	Namespace string // empty for cluster-scoped objects
	Name      string
}

// String returns resource/namespace/name, or resource/name for a cluster-scoped object.
func (k Key) String() string {
	if k.Namespace == "" {
		return k.Resource + "/" + k.Name
	}
	return k.Resource + "/" + k.Namespace + "/" + k.Name
}

// Compare orders keys as lists show them: by resource, namespace, name.
func (k Key) Compare(o Key) int {
	return cmp.Or(cmp.Compare(k.Resource, o.Resource), cmp.Compare(k.Namespace, o.Namespace), cmp.Compare(k.Name, o.Name))
}

// GeneratedName appends suffix to a generateName, truncating base so that the result fits a DNS label.
func GeneratedName(base, suffix string) string {
	const longest = 63
	return base[:min(len(base), longest-len(suffix))] + suffix
}
