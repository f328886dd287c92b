package nodehost

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/agent/podactivity"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/container"
)

// recordActivity returns the runtime, wrapped so that "troupe why" sees whom pods connect to.
func (n *Node) recordActivity() container.Runtime {
	recorder := &podactivity.Recorder{
		Runtime: n.Runtime.Containers, DNS: n.dns, Pod: n.findPod, RunDir: n.Settings.RunDir, ClusterDomain: n.Settings.ClusterDomain, Log: n.Agent.Log,
	}
	n.Agent.SetActivity(recorder.Activity)
	return recorder
}

func (n *Node) findPod(namespace, name string) *corev1.Pod {
	return journal.MustGet[*corev1.Pod](n.Replica.Hub(), namespace, name)
}
