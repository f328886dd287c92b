package reasons

import (
	"path"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
)

const (
	configMaps = "configmaps"
	rootCA     = "kube-root-ca.crt" // in every pod, and maintained by the cluster

	// maxConfigRefs bounds the work for one container, whose mounts and their items multiply.
	maxConfigRefs = 512
)

// configUse is the way in which a container receives a ConfigMap or a Secret.
type configUse string

const (
	inEnvironment configUse = "environment variables"
	inSubPath     configUse = "subPath mounts"
	inVolume      configUse = "volumes" // the only one that follows changes
)

// configRef is a container's reference to a ConfigMap or a Secret.
type configRef struct {
	source   api.Key
	key      string // empty for all
	use      configUse
	optional bool
}

// configRefs returns the ConfigMaps and Secrets that c uses through its environment and its mounts.
func configRefs(p *corev1.Pod, c *corev1.Container) (refs []configRef) {
	add := func(resource, name, key string, use configUse, optional *bool) {
		refs = append(refs, configRef{api.Key{Resource: resource, Namespace: p.Namespace, Name: name}, key, use, ptr.Deref(optional, false)})
	}
	for _, from := range c.EnvFrom {
		if r := from.ConfigMapRef; r != nil {
			add(configMaps, r.Name, "", inEnvironment, r.Optional)
		} else if r := from.SecretRef; r != nil {
			add(api.Secrets, r.Name, "", inEnvironment, r.Optional)
		}
	}
	for _, v := range c.Env {
		if v.ValueFrom == nil {
			continue
		}
		if r := v.ValueFrom.ConfigMapKeyRef; r != nil {
			add(configMaps, r.Name, r.Key, inEnvironment, r.Optional)
		} else if r := v.ValueFrom.SecretKeyRef; r != nil {
			add(api.Secrets, r.Name, r.Key, inEnvironment, r.Optional)
		}
	}
	for _, m := range c.VolumeMounts[:min(len(c.VolumeMounts), maxConfigRefs)] {
		if len(refs) >= maxConfigRefs {
			break
		}
		v, subPath := volumeNamed(p, m.Name), path.Clean(m.SubPath)
		mount := func(resource, name string, items []corev1.KeyToPath, optional *bool) {
			add(resource, name, "", inVolume, optional)
			remaining := max(0, maxConfigRefs-len(refs))
			for _, item := range items[:min(len(items), remaining)] {
				add(resource, name, item.Key, inVolume, optional)
				if strings.HasPrefix(path.Clean(item.Path)+"/", subPath+"/") {
					add(resource, name, item.Key, inSubPath, optional)
				}
			}
			hasSubPath := subPath != "."       // path.Clean turns "" into "."
			if len(items) == 0 && hasSubPath { // without items, the files are named after the keys
				// In a projected volume, another source can have the key.
				keyOptional := v.Projected != nil || ptr.Deref(optional, false)
				add(resource, name, subPath, inSubPath, &keyOptional)
			}
		}
		switch {
		case v == nil:
		case v.ConfigMap != nil:
			mount(configMaps, v.ConfigMap.Name, v.ConfigMap.Items, v.ConfigMap.Optional)
		case v.Secret != nil:
			mount(api.Secrets, v.Secret.SecretName, v.Secret.Items, v.Secret.Optional)
		case v.Projected != nil:
			for _, source := range v.Projected.Sources[:min(len(v.Projected.Sources), maxConfigRefs)] {
				if s := source.ConfigMap; s != nil && s.Name != rootCA {
					mount(configMaps, s.Name, s.Items, s.Optional)
				} else if s := source.Secret; s != nil {
					mount(api.Secrets, s.Name, s.Items, s.Optional)
				}
			}
		}
	}
	return refs
}

// isIn reports whether source, which can be nil, has what ref refers to.
func (ref configRef) isIn(source api.Object) bool {
	var text, binary bool
	switch source := source.(type) {
	case *corev1.ConfigMap:
		_, text = source.Data[ref.key]
		_, binary = source.BinaryData[ref.key]
	case *corev1.Secret:
		_, binary = source.Data[ref.key]
	default:
		return false
	}
	return ref.key == "" || text || binary
}

// covers reports whether a field path of the change history, such as data.port, is part of what ref refers to.
func (ref configRef) covers(field string) bool {
	rest, ok := strings.CutPrefix(field, "data")
	if !ok {
		rest, ok = strings.CutPrefix(field, "binaryData")
	}
	allKeys := ref.key == "" || rest == ""
	sameKey := rest == "."+ref.key || rest == "["+ref.key+"]"
	return ok && (allKeys || sameKey)
}
