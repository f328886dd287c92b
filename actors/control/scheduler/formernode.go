package scheduler

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

// explainFormerNode adds the way out to r, if pod belongs to a Compose service whose node has left the cluster.
func (s *state) explainFormerNode(pod *corev1.Pod, r *messages.Reason) {
	node := composelabels.PinnedNode(&pod.Spec)
	if _, exists := s.hub.Get(api.Key{Resource: "nodes", Name: node}); exists || node == "" || !composelabels.IsManaged(pod) {
		return
	}
	cause := "it uses an address of that node, or shares a volume with a service that has a bind mount"
	if sources := slices.Sorted(maps.Keys(persistent.HostPathsOf(&pod.Spec))); len(sources) > 0 {
		cause = "of its bind mount of " + strings.Join(sources, " and ")
	}
	why.Append(r, `. It needs node %s, which is no longer in the cluster, because %s: %s restores the project's backups on another node. `+
		`Without backups, put the files on a node, and run "troupe compose down" and "troupe compose up" there`,
		node, cause, phrase.AdminCommand("troupe volume restore --missing"))
}
