package guests

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	coreinformers "k8s.io/client-go/informers/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// attachablePods is the pod informer of the attach/detach controller, which lists all pods every
// few seconds to look for volumes. The list omits pods that cannot have an attachable volume, so
// that they stay encoded.
type attachablePods struct {
	coreinformers.PodInformer
	hub *journal.Hub // this node's replica of the cluster state
}

// Lister implements [coreinformers.PodInformer].
func (i attachablePods) Lister() corelisters.PodLister {
	return attachablePodLister{i.PodInformer.Lister(), i.hub}
}

type attachablePodLister struct {
	corelisters.PodLister
	hub *journal.Hub
}

// List implements [corelisters.PodLister].
func (l attachablePodLister) List(selector labels.Selector) (pods []*corev1.Pod, _ error) {
	for _, r := range l.hub.List("pods", "") {
		if !mayAttach(r) {
			continue
		}
		pod, err := journal.Decode[*corev1.Pod](r)
		if err != nil {
			return nil, err
		}
		if selector.Matches(labels.Set(pod.Labels)) {
			pods = append(pods, pod)
		}
	}
	return pods, nil
}

// iqnPrefixes are the prefixes that validation allows in the name of an iSCSI target.
var iqnPrefixes = []string{"iqn", "eui", "naa"}

// mayAttach reports, without decoding a pod, whether it has a PVC or might have an inline iSCSI volume.
func mayAttach(r *journal.Record) bool {
	// A stored pod has an index term for each of its PVCs. With an empty name, Claiming returns their common
	// prefix. Mentions searches the pod's encoded bytes.
	pvcIndexPrefix := api.Claiming(api.Key{Namespace: r.Key.Namespace})
	return slices.ContainsFunc(r.Index, func(term string) bool { return strings.HasPrefix(term, pvcIndexPrefix) }) ||
		slices.ContainsFunc(iqnPrefixes, r.Mentions)
}
