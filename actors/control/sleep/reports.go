package sleep

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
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
	nodes    map[string]nodeReport
	active   map[sleep.ID]int  // how many nodes list each Service
	broken   map[string]string // by node: why it cannot hold connections
	ruleless map[string]bool   // the nodes without Service rules, reachable or not
}

type nodeReport struct {
	sleep.Report
	reachable bool
	outdated  bool // its agent lacks the feature
}

// reportChange says which workloads a node's change concerns.
type reportChange struct {
	services []sleep.ID // became active or idle on the node
	lost     bool       // the node became unreachable
	drained  bool       // draining workloads may proceed
	cluster  bool       // any workload may be able or unable to sleep now
}

func readReports(hub *journal.State) *reports {
	r := &reports{nodes: map[string]nodeReport{}, active: map[sleep.ID]int{}, broken: map[string]string{}, ruleless: map[string]bool{}}
	for _, record := range hub.List(nodes, "") {
		r.see(record.Key.Name, reconcile.Object(record).(*corev1.Node))
	}
	return r
}

// see records a changed Node, or its deletion if node is nil.
func (r *reports) see(name string, node *corev1.Node) (c reportChange) {
	was, existed := r.nodes[name]
	var is nodeReport
	if delete(r.nodes, name); node != nil {
		is.outdated = features.Lacks(node, features.ScaleToZero)
		is.reachable = nodecondition.IsReachable(node)
		if is.reachable {
			is.Report = sleep.ReportOf(node)
		}
		r.nodes[name] = is
	}
	if delete(r.broken, name); is.Error != "" {
		r.broken[name] = is.Error
	}
	hadNoRules := r.ruleless[name]
	if delete(r.ruleless, name); node != nil && clusternet.OfNode(node).NoServiceRules {
		r.ruleless[name] = true
	}
	delta := map[sleep.ID]int{}
	for _, id := range was.Active {
		delta[id]--
	}
	for _, id := range is.Active {
		delta[id]++
	}
	for id, n := range delta {
		if n == 0 {
			continue
		}
		if r.active[id] += n; r.active[id] == 0 {
			delete(r.active, id)
		}
		c.services = append(c.services, id)
	}
	c.lost = was.reachable && !is.reachable
	c.drained = c.lost || was.Drained != is.Drained
	addedOrDeleted := existed != (node != nil)
	supportChanged := was.outdated != is.outdated || was.Error != is.Error || hadNoRules != r.ruleless[name]
	c.cluster = addedOrDeleted || supportChanged
	return c
}

// undrained returns the nodes that have not confirmed a draining Service's version, sorted.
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
	if len(r.ruleless) == 0 {
		return ""
	}
	name := slices.Min(slices.Collect(maps.Keys(r.ruleless)))
	return "node " + name + " runs with --service-rules=false, so a connection there could not wake it: turn the rules on, or remove the annotation " + sleep.AfterAnnotation
}

// problem describes the first node that cannot hold connections, or returns "".
func (r *reports) problem() string {
	if len(r.broken) == 0 {
		return ""
	}
	name := slices.Min(slices.Collect(maps.Keys(r.broken)))
	return "node " + name + " cannot hold connections: " + r.broken[name]
}
