package ingress

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/ingressnet"
)

// CheckPorts returns an error if a pod needs a host port that is reserved for the ingress. It reads only the
// node's replica of the cluster state, so it also works before the proxy has started.
func (d *Deps) CheckPorts(pod *corev1.Pod) error {
	if d.Disabled {
		return nil
	}
	return ingressnet.CheckPod(pod, reconcile.Lookup(d.Hub))
}
