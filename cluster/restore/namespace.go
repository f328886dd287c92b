package restore

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// mergeSystemNamespace keeps the present CA state, and requires the features of both clusters because the result
// has objects of both. The UID, which identifies the cluster in backups, comes from the snapshot.
func mergeSystemNamespace(r *restoration, restored, present objects) {
	saved, ok := restored[features.Holder].(*corev1.Namespace)
	if !ok {
		fromPresent(r, restored, present)
		return
	}
	ns := saved.DeepCopy()
	delete(ns.Annotations, pki.StateAnnotation)
	if state := pki.Published(r.present); state != "" {
		metav1.SetMetaDataAnnotation(&ns.ObjectMeta, pki.StateAnnotation, state)
	}
	required := features.Enabled(r.present)
	for _, name := range features.Enabled(r.saved) {
		if slices.Contains(required, name) {
			continue
		}
		required = append(required, name)
		if err := features.Check(r.present, features.Feature(name)); err != nil {
			r.warn("the snapshot requires a newer release: %v", err)
		}
	}
	if slices.Sort(required); len(required) > 0 {
		metav1.SetMetaDataAnnotation(&ns.ObjectMeta, features.Annotation, strings.Join(required, ","))
	}
	restored[features.Holder] = ns
}
