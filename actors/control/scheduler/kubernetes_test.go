package scheduler

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/util/workqueue"
	fwk "k8s.io/kube-scheduler/framework"
	"k8s.io/kubernetes/pkg/scheduler/apis/config"
	"k8s.io/kubernetes/pkg/scheduler/backend/cache"
	"k8s.io/kubernetes/pkg/scheduler/framework"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins/feature"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins/interpodaffinity"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins/nodeaffinity"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins/podtopologyspread"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins/tainttoleration"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// kubernetes are its scheduler's own plugins, over a snapshot of some objects.
type kubernetes struct {
	fwk.Handle
	t        testing.TB
	snapshot *cache.Snapshot
	factory  informers.SharedInformerFactory
	nodes    []fwk.NodeInfo
	plugins  []fwk.Plugin
}

func (k *kubernetes) SnapshotSharedLister() fwk.SharedLister                 { return k.snapshot }
func (k *kubernetes) SharedInformerFactory() informers.SharedInformerFactory { return k.factory }
func (k *kubernetes) Parallelizer() fwk.Parallelizer                         { return k }

func (k *kubernetes) Until(_ context.Context, n int, do workqueue.DoWorkPieceFunc, _ string) {
	for i := range n {
		do(i)
	}
}

func newKubernetes(t testing.TB, all map[api.Key]api.Object) *kubernetes {
	k := &kubernetes{t: t, factory: informers.NewSharedInformerFactory(nil, 0)}
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	var pods []*corev1.Pod
	var nodes []*corev1.Node
	for _, o := range all {
		switch o := o.(type) {
		case *corev1.Node:
			nodes = append(nodes, o)
		case *corev1.Pod:
			if all[api.Key{Resource: "nodes", Name: o.Spec.NodeName}] != nil {
				pods = append(pods, o)
			}
		default:
			must(k.factory.Core().V1().Namespaces().Informer().GetStore().Add(o))
		}
	}
	k.snapshot = cache.NewSnapshot(pods, nodes)
	var err error
	k.nodes, err = k.snapshot.List()
	must(err)
	add := func(p fwk.Plugin, err error) {
		must(err)
		k.plugins = append(k.plugins, p)
	}
	on := feature.Features{EnableNodeInclusionPolicyInPodTopologySpread: true}
	add(tainttoleration.New(t.Context(), nil, k, on))
	add(nodeaffinity.New(t.Context(), &config.NodeAffinityArgs{}, k, on))
	add(podtopologyspread.New(t.Context(), &config.PodTopologySpreadArgs{DefaultingType: config.ListDefaulting}, k, on))
	add(interpodaffinity.New(t.Context(), &config.InterPodAffinityArgs{HardPodAffinityWeight: 1}, k, on))
	return k
}

// prepare returns the filters that have something to say of a pod.
func (k *kubernetes) prepare(pod *corev1.Pod) (cycle fwk.CycleState, filters []fwk.FilterPlugin) {
	cycle = framework.NewCycleState()
	for _, p := range k.plugins {
		if pre, ok := p.(fwk.PreFilterPlugin); ok {
			if _, s := pre.PreFilter(k.t.Context(), cycle, pod, k.nodes); s.IsSkip() {
				continue
			}
		}
		filters = append(filters, p.(fwk.FilterPlugin))
	}
	return cycle, filters
}

// judge says of each node why the pod does not fit, or else its points.
func (k *kubernetes) judge(pod *corev1.Pod) (why map[string]string, points map[string]int) {
	ctx := k.t.Context()
	why, points = map[string]string{}, map[string]int{}
	cycle, filters := k.prepare(pod)
	fit := slices.DeleteFunc(slices.Clone(k.nodes), func(n fwk.NodeInfo) bool {
		return slices.ContainsFunc(filters, func(f fwk.FilterPlugin) bool {
			s := f.Filter(ctx, cycle, pod, n)
			if !s.IsSuccess() {
				why[n.Node().Name] = s.Message()
			}
			return !s.IsSuccess()
		})
	})
	for i, p := range k.plugins {
		if len(fit) == 0 || p.(fwk.PreScorePlugin).PreScore(ctx, cycle, pod, fit).IsSkip() {
			continue
		}
		var scores fwk.NodeScoreList
		for _, n := range fit {
			score, s := p.(fwk.ScorePlugin).Score(ctx, cycle, pod, n)
			if !s.IsSuccess() {
				k.t.Fatal(s)
			}
			scores = append(scores, fwk.NodeScore{Name: n.Node().Name, Score: score})
		}
		p.(fwk.ScorePlugin).ScoreExtensions().NormalizeScore(ctx, cycle, pod, scores)
		for _, s := range scores {
			points[s.Name] += []int{3, 2, 2, 2}[i] * int(s.Score)
		}
	}
	return why, above(points)
}

// above takes away what all have.
func above(points map[string]int) map[string]int {
	if len(points) > 0 {
		least := slices.Min(slices.Collect(maps.Values(points)))
		for node := range points {
			points[node] -= least
		}
	}
	return points
}

func (s *state) judge(pod *corev1.Pod) (why map[string]string, points map[string]int) {
	why, points = map[string]string{}, map[string]int{}
	p := s.seeker(pod)
	var fit []*machine
	for name, m := range s.machines {
		if m.node == nil {
			continue
		}
		switch against := s.against(m, p); {
		case against == nil:
			fit = append(fit, m)
		case against[0].kind == tainted: // we say which
			why[name] = "node(s) had untolerated taint(s)"
		default:
			why[name] = against[0].String()
		}
	}
	if len(fit) > 0 {
		for i, n := range p.points(fit) {
			points[fit[i].node.Name] = n
		}
	}
	return why, above(points)
}

// TestTheAnswersAreThoseOfKubernetes changes random clusters step by step, so that
// what is kept is compared with what is counted anew.
func TestTheAnswersAreThoseOfKubernetes(t *testing.T) {
	reasons := map[string]int{}
	for seed := range uint64(30) {
		r := dice{rand.New(rand.NewPCG(seed, 0))}
		s := &state{hub: journal.NewHub(journal.NewState(api.Decode))}
		s.Reset()
		all := map[api.Key]api.Object{}
		set := func(key api.Key, o api.Object) {
			if all[key] = o; o == nil {
				delete(all, key)
			}
			s.see(key, o)
		}
		for i := range 8 {
			for _, o := range []api.Object{r.node(i), r.namespace(i % 2)} {
				set(api.KeyOf(o), o)
			}
		}
		seekers := []*corev1.Pod{r.pod(), r.pod(), r.pod(), r.pod()}
		for step := range 50 {
			set(r.change(all))
			k := newKubernetes(t, all)
			for _, pod := range append(seekers, r.pod()) {
				wantWhy, wantPoints := k.judge(pod)
				why, points := s.judge(pod)
				if !maps.Equal(why, wantWhy) || !maps.Equal(points, wantPoints) {
					t.Fatalf("seed %d, step %d: %v\n%q %v, and Kubernetes says\n%q %v", seed, step, pod, why, points, wantWhy, wantPoints)
				}
				for _, text := range why {
					reasons[text]++
				}
			}
		}
		for key := range all {
			set(key, nil)
		}
		if len(s.wishes) > 0 {
			t.Errorf("seed %d: %d wishes of nobody", seed, len(s.wishes))
		}
	}
	if len(reasons) != 7 {
		t.Errorf("not every reason came up: %v", reasons)
	}
}

// dice make objects out of so few words that they often meet.
type dice struct{ *rand.Rand }

func oneOf[T any](r dice, all ...T) T { return all[r.IntN(len(all))] }

// some are none, mostly.
func some[T any](r dice, one func() T) (all []T) {
	for r.IntN(4) == 0 {
		all = append(all, one())
	}
	return all
}

func (r dice) labels() map[string]string { return map[string]string{"a": oneOf(r, "x", "y", "z")} }

func (r dice) selector() *metav1.LabelSelector {
	like := &metav1.LabelSelector{MatchLabels: r.labels()}
	return oneOf(r, like, like, like, nil, &metav1.LabelSelector{})
}

func (r dice) namespace(i int) *corev1.Namespace {
	return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("ns", i), Labels: r.labels()}}
}

func (r dice) node(i int) *corev1.Node {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("n", i), Labels: r.labels()}}
	if n.Labels[corev1.LabelHostname] = n.Name; r.IntN(6) > 0 {
		n.Labels["zone"] = oneOf(r, "1", "2", "")
	}
	var room quantity
	room.Set(110)
	n.Status.Allocatable = corev1.ResourceList{corev1.ResourcePods: room}
	n.Spec.Taints = some(r, func() corev1.Taint {
		return corev1.Taint{Key: oneOf(r, "t", "u"), Effect: oneOf(r, corev1.TaintEffectNoSchedule, corev1.TaintEffectPreferNoSchedule)}
	})
	return n
}

func (r dice) term() corev1.PodAffinityTerm {
	return corev1.PodAffinityTerm{
		TopologyKey: oneOf(r, "zone", corev1.LabelHostname), LabelSelector: r.selector(),
		Namespaces: oneOf(r, nil, nil, []string{"ns1"}), NamespaceSelector: oneOf(r, nil, r.selector()),
	}
}

func (r dice) weighted() corev1.WeightedPodAffinityTerm {
	return corev1.WeightedPodAffinityTerm{Weight: 1 + r.Int32N(100), PodAffinityTerm: r.term()}
}

func (r dice) pod() *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Namespace: oneOf(r, "ns0", "ns0", "ns1"), Name: fmt.Sprint("p", r.IntN(12)), UID: types.UID(fmt.Sprint(r.Uint64())), Labels: r.labels(),
	}}
	p.Spec.NodeSelector = oneOf(r, nil, nil, nil, r.labels())
	p.Spec.Tolerations = oneOf(r, nil, []corev1.Toleration{{Key: "t", Operator: corev1.TolerationOpExists}})
	p.Spec.Affinity = &corev1.Affinity{
		PodAffinity: &corev1.PodAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: some(r, r.term), PreferredDuringSchedulingIgnoredDuringExecution: some(r, r.weighted),
		},
		PodAntiAffinity: &corev1.PodAntiAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: some(r, r.term), PreferredDuringSchedulingIgnoredDuringExecution: some(r, r.weighted),
		},
		NodeAffinity: &corev1.NodeAffinity{PreferredDuringSchedulingIgnoredDuringExecution: some(r, func() corev1.PreferredSchedulingTerm {
			return corev1.PreferredSchedulingTerm{Weight: 1 + r.Int32N(100), Preference: corev1.NodeSelectorTerm{
				MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "a", Operator: corev1.NodeSelectorOpIn, Values: []string{r.labels()["a"]}}},
			}}
		})},
	}
	for range r.IntN(3) {
		policies := []*corev1.NodeInclusionPolicy{nil, new(corev1.NodeInclusionPolicyHonor), new(corev1.NodeInclusionPolicyIgnore)}
		p.Spec.TopologySpreadConstraints = append(p.Spec.TopologySpreadConstraints, corev1.TopologySpreadConstraint{
			TopologyKey: oneOf(r, "zone", "a", corev1.LabelHostname), MaxSkew: 1 + r.Int32N(2), LabelSelector: r.selector(),
			WhenUnsatisfiable: oneOf(r, corev1.DoNotSchedule, corev1.ScheduleAnyway), MinDomains: oneOf(r, nil, new(int32(3))),
			NodeAffinityPolicy: oneOf(r, policies...), NodeTaintsPolicy: oneOf(r, policies...),
		})
	}
	return p
}

// change is an object that comes, changes, or goes.
func (r dice) change(all map[api.Key]api.Object) (api.Key, api.Object) {
	switch r.IntN(12) {
	case 0:
		ns := r.namespace(r.IntN(2))
		return api.KeyOf(ns), ns
	case 1:
		n := r.node(r.IntN(8))
		return api.KeyOf(n), oneOf[api.Object](r, n, n, nil)
	}
	p := r.pod()
	p.Spec.NodeName = fmt.Sprint("n", r.IntN(8))
	if was, ok := all[api.KeyOf(p)].(*corev1.Pod); ok {
		is := was.DeepCopy()
		is.Labels, is.DeletionTimestamp = p.Labels, oneOf(r, nil, nil, &metav1.Time{})
		return api.KeyOf(p), oneOf[api.Object](r, is, is, p, nil)
	}
	return api.KeyOf(p), p
}
