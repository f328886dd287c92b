package dashboard

import (
	"fmt"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
)

// command is a command line that a page offers for copying. The dashboard never runs it.
type command struct{ Purpose, Line string }

// commandsFor returns the commands that apply to a workload or a pod. Their names are DNS names, which need no quoting.
func commandsFor(o api.Object) (all []command) {
	if graph.PodOf(o) == nil {
		return nil
	}
	target := fmt.Sprintf("%s/%s -n %s", strings.ToLower(api.KindOf(o).Kind), o.GetName(), o.GetNamespace())
	switch o.(type) {
	case *appsv1.Deployment, *appsv1.StatefulSet, *appsv1.DaemonSet:
		// After an automatic rollback, the previous revision is the one that failed.
		if rollouts.RollbackOf(o) == nil {
			all = append(all, command{"Roll back", "troupe rollout undo " + target})
		}
		// A restart comes last, because it adds a revision, and a rollback would then undo only the restart.
		all = append(all, command{"Restart", "troupe rollout restart " + target})
	}
	// The evidence comes first, because the other commands replace the pods that it describes.
	evidence := command{"Save the evidence", fmt.Sprintf("troupe why %s --evidence >%s-evidence.md", target, o.GetName())}
	return append([]command{evidence}, all...)
}
