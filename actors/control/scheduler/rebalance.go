package scheduler

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rebalance"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Planner returns a planner that simulates moves on a private copy of the scheduler's state, so
// that every move passes the scheduler's own filters.
func Planner(hub *journal.Hub) rebalance.Planner {
	return func(policy rebalance.Policy) rebalance.Report {
		p := &plan{state: &state{hub: hub}, policy: policy, movable: map[*nodeInfo][]*corev1.Pod{}}
		p.Reset()
		return p.run()
	}
}

// plan is one simulated rebalancing.
type plan struct {
	*state
	policy  rebalance.Policy
	targets []*nodeInfo                 // the nodes that may receive pods
	movable map[*nodeInfo][]*corev1.Pod // pods that have not been considered yet
}

// run moves pods off the most utilized node, one at a time, until none can move or MaxMoves is reached.
func (p *plan) run() rebalance.Report {
	report := rebalance.Report{Pinned: map[string]int{}}
	for _, ni := range p.sortedNodes {
		if ni.node == nil {
			continue
		}
		if p.policy.Receives(ni.node) && !ni.isCutOff() { // even a hostNetwork pod would lose its Services there
			p.targets = append(p.targets, ni)
		}
		p.findMovable(ni, report.Pinned)
		report.Nodes = append(report.Nodes, rebalance.Node{Name: ni.name, Before: ni.load()})
	}
	for len(p.movable) > 0 && len(report.Moves) < p.policy.MaxMoves {
		source := slices.MaxFunc(slices.Collect(maps.Keys(p.movable)), func(a, b *nodeInfo) int {
			return cmp.Or(cmp.Compare(a.currentUtilization(), b.currentUtilization()), cmp.Compare(b.name, a.name))
		})
		if move, ok := p.moveOnePod(source); ok {
			report.Moves = append(report.Moves, move)
		}
	}
	for i := range report.Nodes {
		report.Nodes[i].After = p.nodes[report.Nodes[i].Name].load()
	}
	return report
}

// findMovable lists the pods that can leave ni. Pods of workloads with many replicas on ni come first, so
// that rebalancing also spreads each workload. It counts the pods that must stay in pinned, by reason.
func (p *plan) findMovable(ni *nodeInfo, pinned map[string]int) {
	var pods []*corev1.Pod
	rank, siblings := map[*corev1.Pod]int{}, map[string]int{}
	for _, key := range slices.SortedFunc(maps.Keys(ni.pods), api.Key.Compare) {
		pod := journal.MustLookup[*corev1.Pod](p.hub, key)
		if pod == nil || pod.DeletionTimestamp != nil {
			// The pod is leaving anyway, so the simulation does not count it towards the node's load.
			p.unassign(key)
			continue
		}
		if reason := p.policy.Pinned(pod); reason != "" {
			pinned[reason]++
			continue
		}
		workload := pod.Namespace + "/" + pod.GenerateName
		siblings[workload]++
		rank[pod] = siblings[workload]
		pods = append(pods, pod)
	}
	slices.SortStableFunc(pods, func(a, b *corev1.Pod) int { return cmp.Compare(rank[b], rank[a]) })
	if len(pods) > 0 {
		p.movable[ni] = pods
	}
}

// moveOnePod moves the first pod of source that has a better node. Each pod is considered once.
func (p *plan) moveOnePod(source *nodeInfo) (rebalance.Move, bool) {
	slices.SortFunc(p.targets, func(a, b *nodeInfo) int {
		return cmp.Or(cmp.Compare(a.currentUtilization(), b.currentUtilization()), cmp.Compare(a.name, b.name))
	})
	for i, pod := range p.movable[source] {
		if target := p.move(pod, source); target != nil {
			p.movable[source] = p.movable[source][i+1:]
			return rebalance.Move{Namespace: pod.Namespace, Pod: pod.Name, From: source.name, To: target.name}, true
		}
	}
	delete(p.movable, source)
	return rebalance.Move{}, false
}

// move puts pod on the least loaded node that stays less loaded than source is now. The node must
// accept the pod both while the original runs and afterwards, and suit its preferences as well as source.
func (p *plan) move(pod *corev1.Pod, source *nodeInfo) *nodeInfo {
	key := api.KeyOf(pod)
	load := source.currentUtilization()
	need := source.pods[key].nonZero
	if source.utilization(need, -1) >= load {
		return nil // the pod does not contribute to the source's bottleneck
	}
	var fits []*nodeInfo
	var withOriginal *cycleState
	for _, ni := range p.targets {
		if len(fits) == maxFeasibleNodes || ni.currentUtilization() >= load*(1-p.policy.Tolerance) { // targets are sorted by utilization
			break
		}
		if ni.utilization(need, 1) >= load {
			continue
		}
		if withOriginal == nil {
			withOriginal = p.newCycleState(pod)
		}
		if len(p.filterWithNominated(ni, withOriginal)) == 0 {
			fits = append(fits, ni)
		}
	}
	if len(fits) == 0 {
		return nil
	}
	p.unassign(key)
	withoutOriginal := p.newCycleState(pod)
	fits = slices.DeleteFunc(fits, func(ni *nodeInfo) bool { return len(p.filterWithNominated(ni, withoutOriginal)) > 0 })
	preference := p.preferences(withoutOriginal, append(slices.Clip(fits), source))
	for i, ni := range fits {
		if preference[i] >= preference[len(fits)] { // the last score is that of source
			p.assign(key, pod, ni.name)
			return ni
		}
	}
	p.assign(key, pod, source.name)
	return nil
}

// preferences returns the nodes' scores for taints, affinity and spreading, without those for capacity and images.
func (p *plan) preferences(cycle *cycleState, nodes []*nodeInfo) []int {
	cycle.locality = imageLocality{}
	scores := p.scoreNodes(cycle, nodes)
	for i, ni := range nodes {
		scores[i] -= ni.leastAllocatedScore(cycle.nonZero) + ni.balancedAllocationScore(cycle.core)
	}
	return scores
}

func (ni *nodeInfo) load() rebalance.Load {
	return rebalance.Load{Pods: len(ni.pods), Share: ni.currentUtilization()}
}

func (ni *nodeInfo) currentUtilization() float64 {
	return ni.utilization(nonZeroRequests{}, 0)
}

// utilization returns the highest requested fraction of the node's CPU, memory and pod capacity, with n more
// pods that each have the given requests.
func (ni *nodeInfo) utilization(requests nonZeroRequests, n int64) (highest float64) {
	used := ni.nonZero
	used.add(requests, n)
	amounts := coreResources{used[coreCPU], used[coreMemory], int64(len(ni.pods)) + n}
	for i, amount := range amounts {
		if ni.allocatable[i] > 0 {
			highest = max(highest, float64(amount)/float64(ni.allocatable[i]))
		}
	}
	return highest
}
