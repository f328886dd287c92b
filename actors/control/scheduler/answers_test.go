package scheduler

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// verdict is a scheduler's complete result for one pod.
type verdict struct {
	waits   bool                // a PVC blocks the pod on every node
	why     map[string][]string // filter failures by node
	points  map[string]int      // scores of the feasible nodes
	victims victims
}

// victims holds the preemption victims on each node, and the selected node.
type victims struct {
	on   map[string]string
	best string
}

func (v *victims) add(node string, pods []*corev1.Pod, againstBudgets int) {
	if v.on == nil {
		v.on = map[string]string{}
	}
	v.on[node] = fmt.Sprint(againstBudgets, " against budgets:")
	for _, p := range pods {
		v.on[node] += " " + p.Namespace + "/" + p.Name
	}
}

// agrees lets Troupe omit reasons: like kube-scheduler it stops at the first failure, but in a different order.
func (v verdict) agrees(theirs verdict) bool {
	among := func(ours, theirs []string) bool {
		return !slices.ContainsFunc(ours, func(why string) bool { return !slices.Contains(theirs, why) })
	}
	return v.waits == theirs.waits && maps.EqualFunc(v.why, theirs.why, among) && maps.Equal(v.points, theirs.points) &&
		maps.Equal(v.victims.on, theirs.victims.on) && v.victims.best == theirs.victims.best
}

// above subtracts the lowest score from all scores.
func above(points map[string]int) map[string]int {
	least := slices.Min(slices.Collect(maps.Values(points)))
	for node := range points {
		points[node] -= least
	}
	return points
}

func (s *state) judge(pod *corev1.Pod) (v verdict) {
	p := s.newCycleState(pod)
	if p.blockedByPVC() != "" {
		return verdict{waits: true}
	}
	v.why = map[string][]string{}
	var fit []*nodeInfo
	var losses []preemptionCandidate
	for _, m := range s.sortedNodes {
		if m.node == nil {
			continue
		}
		against := s.filterWithNominated(m, p)
		if against == nil {
			fit = append(fit, m)
			continue
		}
		for _, o := range against {
			if v.why[m.name] = append(v.why[m.name], o.String()); o.kind == untoleratedTaint { // only Troupe names the taint
				v.why[m.name] = []string{"node(s) had untolerated taint(s)"}
			}
		}
		if l := s.selectVictims(m.name, p, s.listPDBs()); l != nil {
			v.victims.add(m.name, l.victims, l.pdbViolations)
			losses = append(losses, *l)
		}
	}
	if len(losses) > 0 {
		v.victims.best = slices.MinFunc(losses, preemptionCandidate.compare).node
	}
	if len(fit) > 0 {
		v.points = map[string]int{}
		for i, n := range s.scoreNodes(p, fit) {
			v.points[fit[i].name] = n
		}
		above(v.points)
	}
	return v
}

// cluster is a scheduler and the objects that it has been told of.
type cluster struct {
	*state
	t   testing.TB
	all map[api.Key]api.Object
}

func newCluster(t testing.TB) cluster {
	c := cluster{&state{hub: journal.NewHub(journal.NewState(api.Decode))}, t, map[api.Key]api.Object{}}
	c.Reset()
	return c
}

// set stores an object; nil removes it.
func (c cluster) set(key api.Key, o api.Object) {
	if o == nil && c.all[key] == nil {
		return
	}
	change := journal.Change{Key: key}
	if delete(c.all, key); o != nil {
		change = changeTo(c.t, o)
	}
	publish(c.t, c.hub, change)
	if record, ok := c.hub.Get(key); ok {
		c.all[key] = reconcile.Object(record)
	}
	if slices.Contains(Resources, key.Resource) {
		c.updateObject(key, c.all[key])
	}
}

func (c cluster) anyEnds() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(c.all)), func(o api.Object) bool { return o.GetDeletionTimestamp() != nil })
}

func changeTo(t testing.TB, o api.Object) journal.Change {
	value, err := api.Encode(o)
	if err != nil {
		t.Fatal(err)
	}
	return journal.Change{Key: api.KeyOf(o), Value: value, Index: api.Indexes(o)}
}

func publish(t testing.TB, hub *journal.Hub, changes ...journal.Change) {
	was := hub.Snapshot()
	next, err := was.Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: was.Incarnation(), Term: 1}, Base: was.Seq(), Changes: changes})
	if err != nil {
		t.Fatal(err)
	}
	hub.Publish(next)
}

// TestTheAnswersAreThoseOfKubernetes changes random clusters step by step, and compares Troupe's
// incrementally maintained results with kube-scheduler's.
func TestTheAnswersAreThoseOfKubernetes(t *testing.T) {
	met := map[string]int{}
	for seed := range uint64(40) {
		r := dice{Rand: rand.New(rand.NewPCG(seed, 0)), plain: seed%2 == 0, stores: seed%4 < 2}
		c := newCluster(t)
		for _, o := range r.cluster() {
			c.set(api.KeyOf(o), o)
		}
		seekers := []*corev1.Pod{r.seeker(), r.seeker(), r.seeker(), r.seeker()}
		for step := range 40 {
			c.set(r.change(c.all))
			k := newKubernetes(t, c.all)
			for _, pod := range append(seekers, r.seeker()) {
				ours, theirs := c.judge(pod), k.judge(pod)
				if len(pod.Spec.TopologySpreadConstraints) > 0 && c.anyEnds() {
					theirs.victims = ours.victims // kube-scheduler subtracts a terminating pod from counts that never included it
				}
				if !ours.agrees(theirs) {
					t.Fatalf("seed %d, step %d: %v\n%+v, and Kubernetes says\n%+v", seed, step, pod, ours, theirs)
				}
				ours.note(met)
			}
		}
		for key := range c.all {
			c.set(key, nil)
		}
		if left := len(c.terms) + len(c.termIndex) + len(c.podIndex) + len(c.serviceIndex) + len(c.images) + len(c.attachments) + c.nodeCount; left > 0 {
			t.Errorf("seed %d: of an empty cluster it keeps %+v", seed, c.state)
		}
	}
	if len(met) != 23 {
		t.Errorf("not everything came up, but %d: %v", len(met), met)
	}
}

// note counts the cases that the test has covered.
func (v verdict) note(met map[string]int) {
	for _, all := range v.why {
		for _, why := range all {
			met[why]++
		}
	}
	for _, who := range v.victims.on {
		met[fmt.Sprint("victims within budgets: ", who[0] == '0')]++
	}
	if v.waits {
		met["waits"]++
	}
}
