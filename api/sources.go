package api

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// The resources that pods take their configuration from.
const (
	ConfigMaps = "configmaps"
	Secrets    = "secrets"
)

// Sources are the ConfigMaps and Secrets that a pod refers to, by their names
// in its namespace, as far as they exist. They are shared: never change them.
type Sources struct {
	ConfigMaps map[string]*corev1.ConfigMap
	Secrets    map[string]*corev1.Secret
}

// ConfigMap returns one, or says in Kubernetes' words that there is none.
func (s Sources) ConfigMap(name string) (*corev1.ConfigMap, error) {
	if m := s.ConfigMaps[name]; m != nil {
		return m, nil
	}
	return nil, apierrors.NewNotFound(corev1.Resource("configmap"), name)
}

// Secret returns one, or says in Kubernetes' words that there is none.
func (s Sources) Secret(name string) (*corev1.Secret, error) {
	if m := s.Secrets[name]; m != nil {
		return m, nil
	}
	return nil, apierrors.NewNotFound(corev1.Resource("secret"), name)
}

// Equal tells whether both are the same objects in the same versions.
func (s Sources) Equal(o Sources) bool {
	return same(s.ConfigMaps, o.ConfigMaps) && same(s.Secrets, o.Secrets)
}

func same[T Object](a, b map[string]T) bool {
	return maps.EqualFunc(a, b, func(was, is T) bool {
		return is.GetUID() == was.GetUID() && is.GetResourceVersion() == was.GetResourceVersion()
	})
}
