package sleep

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// reports aggregates what the nodes publish in their Node objects for scale to zero: which Services are in use,
// and whether the node can hold (delay) new connections while a workload wakes. Only reachable nodes count,
// because a lost node must not keep workloads awake forever.
type reports struct {
	nodes          map[string]nodeReport
	active         map[sleep.ID]int  // how many nodes list each Service
	holdErrors     map[string]string // by node: why it cannot hold connections
	noServiceRules map[string]bool   // the nodes without Service rules, reachable or not
}

type nodeReport struct {
	sleep.Report
	reachable bool
	outdated  bool // its agent lacks the feature
}

// reportChange says which workloads a node's change concerns.
type reportChange struct {
	services   []sleep.ID // became active or idle on the node
	lost       bool       // the node became unreachable
	drained    bool       // draining workloads may proceed
	affectsAll bool       // any workload may be able or unable to sleep now
}

func readReports(hub *journal.State) *reports {
	r := &reports{nodes: map[string]nodeReport{}, active: map[sleep.ID]int{}, holdErrors: map[string]string{}, noServiceRules: map[string]bool{}}
	for _, node := range journal.MustList[*corev1.Node](hub, "") {
		r.updateNode(node.Name, node)
	}
	return r
}

// updateNode records a changed Node, or its deletion if node is nil.
func (r *reports) updateNode(name string, node *corev1.Node) (c reportChange) {
	old, existed := r.nodes[name]
	var current nodeReport
	delete(r.nodes, name)
	if node != nil {
		current.outdated = features.Lacks(node, features.ScaleToZero)
		current.reachable = nodecondition.IsReachable(node)
		if current.reachable {
			current.Report = sleep.ReportOf(node)
		}
		r.nodes[name] = current
	}
	delete(r.holdErrors, name)
	if current.Error != "" {
		r.holdErrors[name] = current.Error
	}
	hadNoRules := r.noServiceRules[name]
	delete(r.noServiceRules, name)
	if node != nil && clusternet.OfNode(node).NoServiceRules {
		r.noServiceRules[name] = true
	}
	delta := map[sleep.ID]int{}
	for _, id := range old.Active {
		delta[id]--
	}
	for _, id := range current.Active {
		delta[id]++
	}
	for id, n := range delta {
		if n == 0 {
			continue
		}
		r.active[id] += n
		if r.active[id] == 0 {
			delete(r.active, id)
		}
		c.services = append(c.services, id)
	}
	c.lost = old.reachable && !current.reachable
	c.drained = c.lost || old.Drained != current.Drained
	addedOrDeleted := existed != (node != nil)
	supportChanged := old.outdated != current.outdated || old.Error != current.Error || hadNoRules != r.noServiceRules[name]
	c.affectsAll = addedOrDeleted || supportChanged
	return c
}

// undrained returns the sorted nodes for which a workload must wait before it scales to zero. version is the
// resourceVersion of its draining Service. A node confirms that version once it holds new connections and has then
// checked for open ones.
func (r *reports) undrained(version uint64) (names []string) {
	for name, n := range r.nodes {
		if n.reachable && n.Drained < version {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// withoutRules describes the first node on which another program forwards Service traffic, or returns "".
func (r *reports) withoutRules() string {
	if len(r.noServiceRules) == 0 {
		return ""
	}
	name := slices.Min(slices.Collect(maps.Keys(r.noServiceRules)))
	return "node " + name + " runs with --service-rules=false, so a connection there could not wake it: turn the rules on, or remove the annotation " + sleep.AfterAnnotation
}

// problem describes the first node that cannot hold connections, or returns "".
func (r *reports) problem() string {
	if len(r.holdErrors) == 0 {
		return ""
	}
	name := slices.Min(slices.Collect(maps.Keys(r.holdErrors)))
	return "node " + name + " cannot hold connections: " + r.holdErrors[name]
}
