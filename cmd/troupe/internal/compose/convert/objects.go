package convert

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
)

// metadata returns the metadata of one of the service's objects.
func (s *service) metadata(nameSuffix string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: s.name + nameSuffix, Labels: s.serviceLabels()}
}

// manifest returns an object in the form for server-side apply.
func (r reporter) manifest(apiVersion, kind string, object metav1.Object) *unstructured.Unstructured {
	if kind == "Service" { // if these names differ, so do those of the services' other objects
		r.reserve("name", fmt.Sprintf("the name %q", object.GetName()), "rename one of them")
	}
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(object)
	if err != nil {
		r.failf("", "encode the %s: %v", kind, err)
	}
	delete(fields, "status")
	manifest := &unstructured.Unstructured{Object: fields}
	manifest.SetAPIVersion(apiVersion)
	manifest.SetKind(kind)
	manifest.SetNamespace(r.to.plan.Namespace)
	return manifest
}

// addObject adds an object that is applied just before the service's workload.
func (s *service) addObject(apiVersion, kind string, object metav1.Object) {
	s.result.Objects = append(s.result.Objects, s.manifest(apiVersion, kind, object))
}

// addSharedObject adds an object that is applied before all workloads.
func (r reporter) addSharedObject(apiVersion, kind string, object metav1.Object) {
	r.to.plan.Shared = append(r.to.plan.Shared, r.manifest(apiVersion, kind, object))
}

// addSecret adds a Secret whose changes replace the service's pods.
func (s *service) addSecret(nameSuffix string, data map[string][]byte) {
	s.addObject("v1", "Secret", &corev1.Secret{ObjectMeta: s.metadata(nameSuffix), Data: data})
	s.pod.Annotations[ChecksumAnnotation] = checksum(s.pod.Annotations[ChecksumAnnotation], data)
}

// useExternal records an object that must already exist, and returns its name.
func (c *converter) useExternal(kind, name string) string {
	if len(validation.IsDNS1123Subdomain(name)) > 0 {
		name = Name(name)
	}
	c.plan.External = appendNew(c.plan.External, Reference{Kind: kind, Name: name})
	return name
}
