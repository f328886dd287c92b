package builtin

import (
	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/keptfiles"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	nodekeptfiles "github.com/troupe-sh/troupe/actors/node/keptfiles"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api/containerfiles"
)

// KeptFiles declares the feature that turns the changed files of a replaced container into kept data. It needs no gate:
// under an older leader the files wait on their node, and such a leader expires an existing volume like any other.
func KeptFiles() agent.Feature {
	return agent.Feature{
		NodeAnnotations: []string{containerfiles.Annotation},
		Control: func(d actors.ControlDeps) []supervise.Node {
			return []supervise.Node{supervise.Leaf("keptfiles", "creates a released volume for the files of a replaced container",
				reconcile.New(d.Reconciler(), keptfiles.New(d.Journal.Hub()), keptfiles.Resources...))}
		},
		Node: func(d *actors.NodeDeps) []supervise.Node {
			c := nodekeptfiles.Config{Kernel: d.Kernel, Log: d.Log, Registry: d.Registry, Feed: d.Feed, Disks: d.KeptFiles}
			return []supervise.Node{supervise.Leaf("keptfiles", "reports the kept files of replaced containers", nodekeptfiles.New(c))}
		},
	}
}
