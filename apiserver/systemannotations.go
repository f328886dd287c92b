package apiserver

import (
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api/dnsport"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/cluster/features"
)

// UpdatesSystemNamespace returns both versions of kube-system, if req updates it or a subresource of
// it. Its annotations hold cluster state. Admission restores them instead of rejecting the update,
// so that applying an old export of the namespace succeeds.
func UpdatesSystemNamespace(req kadmission.Attributes) (stored, updated *core.Namespace, ok bool) {
	stored, _ = req.GetOldObject().(*core.Namespace)
	updated, _ = req.GetObject().(*core.Namespace)
	return stored, updated, stored != nil && updated != nil && stored.Name == metav1.NamespaceSystem
}

// keepRequiredFeatures restores entries that an update removes from kube-system's list of the features that every agent
// must support. checkRequiredFeatures validates the additions.
func keepRequiredFeatures(req kadmission.Attributes) {
	stored, updated, ok := UpdatesSystemNamespace(req)
	if !ok {
		return
	}
	names := slices.Concat(features.Parse(stored.Annotations[features.Annotation]), features.Parse(updated.Annotations[features.Annotation]))
	if len(names) > 0 {
		slices.Sort(names)
		metav1.SetMetaDataAnnotation(&updated.ObjectMeta, features.Annotation, strings.Join(slices.Compact(names), ","))
	}
}

// keepClusterDefaults restores the annotations that only a new cluster gets, if an update omits them. An update
// can change their values.
func keepClusterDefaults(req kadmission.Attributes) {
	stored, updated, ok := UpdatesSystemNamespace(req)
	if !ok {
		return
	}
	for _, key := range []string{dnsport.Annotation, ingressnet.StandardAnnotation} {
		if metav1.HasAnnotation(stored.ObjectMeta, key) && !metav1.HasAnnotation(updated.ObjectMeta, key) {
			metav1.SetMetaDataAnnotation(&updated.ObjectMeta, key, stored.Annotations[key])
		}
	}
}
