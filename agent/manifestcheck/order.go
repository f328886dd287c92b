package manifestcheck

import (
	"bytes"
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
)

var (
	namespaceKind    = schema.GroupKind{Kind: "Namespace"}
	serviceKind      = schema.GroupKind{Kind: "Service"}
	claimKind        = schema.GroupKind{Kind: "PersistentVolumeClaim"}
	crdKind          = schema.GroupKind{Group: "apiextensions.k8s.io", Kind: "CustomResourceDefinition"}
	storageClassKind = schema.GroupKind{Group: "storage.k8s.io", Kind: "StorageClass"}
	policyKind       = schema.GroupKind{Group: "networking.k8s.io", Kind: "NetworkPolicy"}
	ingressClassKind = schema.GroupKind{Group: "networking.k8s.io", Kind: "IngressClass"}
)

// phase orders objects so that each comes after those that its admission looks at.
type phase int

const (
	namespaces  phase = iota
	definitions       // CRDs
	classes
	configuration
	fixedServices // their addresses and ports must not be allocated to other Services
	selectors     // workloads are checked against the limit on pod matches
	controllers   // workloads that can be the controller of a class
	others
	consumers // refer to objects of the earlier phases
)

var phases = map[schema.GroupKind]phase{
	namespaceKind: namespaces,
	crdKind:       definitions,

	storageClassKind: classes,
	ingressClassKind: classes,
	{Group: "node.k8s.io", Kind: "RuntimeClass"}:        classes,
	{Group: "scheduling.k8s.io", Kind: "PriorityClass"}: classes,

	{Kind: "ConfigMap"}:        configuration,
	{Kind: "LimitRange"}:       configuration,
	{Kind: "PersistentVolume"}: configuration,
	{Kind: "Secret"}:           configuration,
	{Kind: "ServiceAccount"}:   configuration,

	policyKind: selectors,

	{Group: "apps", Kind: "DaemonSet"}:  controllers,
	{Group: "apps", Kind: "Deployment"}: controllers,

	ingressKind:   consumers,
	{Kind: "Pod"}: consumers,
}

func (o *object) kind() schema.GroupKind { return o.GroupVersionKind().GroupKind() }

func (o *object) phase() phase {
	if p, ok := phases[o.kind()]; ok {
		return p
	}
	if o.kind() == serviceKind {
		// `odePort":` matches both nodePort and healthCheckNodePort.
		if ip, _, _ := unstructured.NestedString(o.Object, "spec", "clusterIP"); ip != "" || bytes.Contains(o.text, []byte(`odePort":`)) {
			return fixedServices
		}
		return selectors
	}
	return others
}

// compareOrder is the order of application, which does not depend on the order of the input.
func compareOrder(a, b *object) int {
	if byPhase := cmp.Compare(a.phase(), b.phase()); byPhase != 0 {
		return byPhase
	}
	return cmp.Or(cmp.Compare(a.item.Kind, b.item.Kind), cmp.Compare(a.item.Namespace, b.item.Namespace), cmp.Compare(a.item.Name, b.item.Name),
		cmp.Compare(a.item.Source, b.item.Source), bytes.Compare(a.text, b.text))
}

// generatedObjects returns the objects that a built-in controller has created for another object of an
// export, such as ReplicaSets and their pods. PVCs do not count, because their data must be moved.
func generatedObjects(all []*object) (generated []*object) {
	exported := map[types.UID]bool{}
	for _, o := range all {
		if uid := o.GetUID(); uid != "" {
			exported[uid] = true
		}
	}
	for _, o := range all {
		for _, ref := range o.GetOwnerReferences() {
			ownerExported := exported[ref.UID] && ref.UID != o.GetUID()
			isController := ref.Controller != nil && *ref.Controller
			builtInController := isController && slices.Contains([]string{"v1", "apps/v1", "batch/v1"}, ref.APIVersion)
			if ownerExported && builtInController && o.kind() != claimKind {
				generated = append(generated, o)
				break
			}
		}
	}
	return generated
}
