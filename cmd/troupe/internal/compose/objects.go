package compose

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

type object = unstructured.Unstructured

// The annotations in which one command leaves facts for the next.
const (
	// dependsOnAnnotation of a workload lists the workloads that stop after it, so that "down" needs no file.
	dependsOnAnnotation = "compose.troupe.sh/depends-on"
	// originAnnotation of PVCs and other shared objects is the result of [originOf] in the last "up".
	originAnnotation = composelabels.OriginAnnotation
	// inputsAnnotation of a pod template changes when the pods must restart although their spec is the same.
	inputsAnnotation = "compose.troupe.sh/inputs"
	// importAnnotation of a PVC is importPending from its creation until its directory has been imported.
	importAnnotation = "compose.troupe.sh/import"
	importPending    = "pending"
	importDone       = "done"
	importOutdated   = "outdated" // the project has gone back to the directory itself
)

const (
	kindPVC        = "PersistentVolumeClaim"
	kindService    = "Service"
	kindIngress    = "Ingress"
	kindConfigMap  = "ConfigMap"
	kindDeployment = "Deployment"
	kindJob        = "Job"
)

// resources has every kind that a project can have.
var resources = map[string]schema.GroupVersionResource{
	kindPVC:         corev1.SchemeGroupVersion.WithResource("persistentvolumeclaims"),
	kindService:     corev1.SchemeGroupVersion.WithResource("services"),
	"Secret":        corev1.SchemeGroupVersion.WithResource("secrets"),
	kindConfigMap:   corev1.SchemeGroupVersion.WithResource("configmaps"),
	"NetworkPolicy": networkingv1.SchemeGroupVersion.WithResource("networkpolicies"),
	kindIngress:     networkingv1.SchemeGroupVersion.WithResource("ingresses"),
	kindDeployment:  appsv1.SchemeGroupVersion.WithResource("deployments"),
	kindJob:         batchv1.SchemeGroupVersion.WithResource("jobs"),
}

// key identifies an object in the project's namespace.
type key struct{ kind, name string }

func keyOf(o *object) key { return key{o.GetKind(), o.GetName()} }

// String returns a name such as "deployment/web".
func (k key) String() string { return strings.ToLower(k.kind) + "/" + k.name }

func indexByKey(objects []*object) map[key]*object {
	index := map[key]*object{}
	for _, o := range objects {
		index[keyOf(o)] = o
	}
	return index
}

// partition separates the objects of the given kinds from the others.
func partition(objects []*object, kinds ...string) (matching, others []*object) {
	for _, o := range objects {
		if slices.Contains(kinds, o.GetKind()) {
			matching = append(matching, o)
		} else {
			others = append(others, o)
		}
	}
	return matching, others
}

func ofKind(objects []*object, kinds ...string) []*object {
	matching, _ := partition(objects, kinds...)
	return matching
}

// serviceOf returns the name of the workload to which o belongs, or "" if the whole project shares o.
func serviceOf(o metav1.Object) string { return o.GetLabels()[convert.ServiceLabel] }

func setAnnotation(o *object, name, value string) {
	o.SetAnnotations(labels.Merge(o.GetAnnotations(), labels.Set{name: value}))
}

// decode returns a typed copy of o, or of the field at path. It is empty if the field is missing.
func decode[T any](o *object, path ...string) *T {
	var typed T
	field, _, _ := unstructured.NestedFieldNoCopy(o.Object, path...)
	if content, ok := field.(map[string]any); ok {
		_ = runtime.DefaultUnstructuredConverter.FromUnstructured(content, &typed) // o was encoded from the same type
	}
	return &typed
}

func templateOf(workload *object) *corev1.PodTemplateSpec {
	return decode[corev1.PodTemplateSpec](workload, "spec", "template")
}

// claimsOf returns the names of a pod's PVCs.
func claimsOf(pod corev1.PodSpec) (names []string) {
	for _, v := range pod.Volumes {
		if v.PersistentVolumeClaim != nil {
			names = append(names, v.PersistentVolumeClaim.ClaimName)
		}
	}
	return names
}

func storageRequest(claim *object) *resource.Quantity {
	return decode[corev1.PersistentVolumeClaim](claim).Spec.Resources.Requests.Storage()
}

// boundVolume returns the name of a PVC's PersistentVolume, or "".
func boundVolume(claim *object) string {
	return decode[corev1.PersistentVolumeClaim](claim).Spec.VolumeName
}

// pinnedNode returns the node that has a workload's bind mounts, or "".
func pinnedNode(workload *object) string {
	required := decode[corev1.NodeSelector](workload, "spec", "template", "spec", "affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution")
	for _, term := range required.NodeSelectorTerms {
		for _, field := range term.MatchFields {
			if field.Operator == corev1.NodeSelectorOpIn && len(field.Values) == 1 {
				return field.Values[0]
			}
		}
	}
	return ""
}

// preferredNode returns the node on which a workload has loopback ports without being pinned, or "".
func preferredNode(workload *object) string {
	affinity := decode[corev1.NodeAffinity](workload, "spec", "template", "spec", "affinity", "nodeAffinity")
	for _, term := range affinity.PreferredDuringSchedulingIgnoredDuringExecution {
		for _, field := range term.Preference.MatchFields {
			if field.Operator == corev1.NodeSelectorOpIn && len(field.Values) == 1 {
				return field.Values[0]
			}
		}
	}
	return ""
}

func jobHas(job *object, condition batchv1.JobConditionType) bool {
	return slices.ContainsFunc(decode[batchv1.JobStatus](job, "status").Conditions, func(c batchv1.JobCondition) bool {
		return c.Type == condition && c.Status == corev1.ConditionTrue
	})
}
