package scheduler

import (
	"context"
	"maps"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	clientset "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/workqueue"
	fwk "k8s.io/kube-scheduler/framework"
	"k8s.io/kubernetes/pkg/scheduler/apis/config/latest"
	"k8s.io/kubernetes/pkg/scheduler/backend/cache"
	"k8s.io/kubernetes/pkg/scheduler/framework"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins/defaultpreemption"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins/names"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins/nodevolumelimits"
	"k8s.io/kubernetes/pkg/scheduler/metrics"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/must"
)

// This file is the reference with which answers_test.go compares Troupe's scheduler. The exported methods implement
// the parts of kube-scheduler's framework handle that its plugins use.

// kubernetes runs the plugins of kube-scheduler's default profile on a snapshot.
type kubernetes struct {
	fwk.Handle
	t        testing.TB
	snapshot *cache.Snapshot
	factory  informers.SharedInformerFactory
	nodes    []fwk.NodeInfo
	budgets  []*policyv1.PodDisruptionBudget
	plugins  []fwk.Plugin
	weights  map[string]int
	active   []fwk.FilterPlugin // for the pod that was prepared last
}

// foreign lists the plugins for features that Troupe lacks: dynamic resource allocation and node-declared
// features.
var foreign = []string{names.DynamicResources, names.NodeDeclaredFeatures}

// noDeviceClasses is the DRA manager of a cluster in which no DeviceClass provides an extended resource.
type noDeviceClasses struct{ fwk.SharedDRAManager }

func (n noDeviceClasses) DeviceClassResolver() fwk.DeviceClassResolver             { return n }
func (noDeviceClasses) GetDeviceClass(corev1.ResourceName) *resourcev1.DeviceClass { return nil }

func newKubernetes(t testing.TB, all map[api.Key]api.Object) *kubernetes {
	metrics.Register()
	k := &kubernetes{t: t, factory: informers.NewSharedInformerFactory(nil, 0), weights: map[string]int{}}
	defaults, err := latest.Default()
	must.Succeed(k.t, err)
	profile, args, registry := defaults.Profiles[0], map[string]runtime.Object{}, plugins.NewInTreeRegistry()
	for _, c := range profile.PluginConfig {
		args[c.Name] = c.Args
	}
	k.load(all)
	for _, p := range profile.Plugins.MultiPoint.Enabled {
		if !slices.Contains(foreign, p.Name) {
			plugin, err := registry[p.Name](t.Context(), args[p.Name], k)
			must.Succeed(k.t, err)
			k.plugins, k.weights[p.Name] = append(k.plugins, plugin), int(p.Weight)
		}
	}
	return k
}

func (k *kubernetes) load(all map[api.Key]api.Object) {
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
		case *policyv1.PodDisruptionBudget:
			k.budgets = append(k.budgets, o)
		default:
			kind := api.KindOf(o)
			informer, err := k.factory.ForResource(kind.GroupResource().WithVersion(kind.Version))
			must.Succeed(k.t, err)
			must.Succeed(k.t, informer.Informer().GetStore().Add(o))
		}
	}
	k.snapshot = cache.NewSnapshot(pods, nodes)
	var err error
	k.nodes, err = k.snapshot.List()
	must.Succeed(k.t, err)
}

func (k *kubernetes) SnapshotSharedLister() fwk.SharedLister { return k.snapshot }

func (k *kubernetes) MutableSnapshotSharedLister() fwk.MutableSnapshotSharedLister { return k.snapshot }

func (k *kubernetes) SharedInformerFactory() informers.SharedInformerFactory { return k.factory }
func (k *kubernetes) Parallelizer() fwk.Parallelizer                         { return k }
func (k *kubernetes) ClientSet() clientset.Interface                         { return nil }
func (k *kubernetes) SharedDRAManager() fwk.SharedDRAManager                 { return noDeviceClasses{} }

func (k *kubernetes) SharedCSIManager() fwk.CSIManager {
	return nodevolumelimits.NewCSIManager(k.factory.Storage().V1().CSINodes().Lister())
}

func (k *kubernetes) Until(_ context.Context, n int, do workqueue.DoWorkPieceFunc, _ string) {
	for i := range n {
		do(i)
	}
}

func (k *kubernetes) RunFilterPluginsWithNominatedPods(_ context.Context, cycle fwk.CycleState, pod *corev1.Pod, n fwk.NodeInfo) *fwk.Status {
	if why := k.filterFailures(cycle, pod, n); why != nil {
		return fwk.NewStatus(fwk.Unschedulable, why...)
	}
	return nil
}

func (k *kubernetes) RunPreFilterExtensionAddPod(ctx context.Context, cycle fwk.CycleState, pod *corev1.Pod, other fwk.PodInfo, n fwk.NodeInfo) *fwk.Status {
	return k.extend(func(e fwk.PreFilterExtensions) *fwk.Status { return e.AddPod(ctx, cycle, pod, other, n) })
}

func (k *kubernetes) RunPreFilterExtensionRemovePod(ctx context.Context, cycle fwk.CycleState, pod *corev1.Pod, other fwk.PodInfo, n fwk.NodeInfo) *fwk.Status {
	return k.extend(func(e fwk.PreFilterExtensions) *fwk.Status { return e.RemovePod(ctx, cycle, pod, other, n) })
}

func (k *kubernetes) extend(tell func(fwk.PreFilterExtensions) *fwk.Status) *fwk.Status {
	for _, p := range k.active {
		if pre, ok := p.(fwk.PreFilterPlugin); ok && pre.PreFilterExtensions() != nil {
			must.Succeed(k.t, tell(pre.PreFilterExtensions()).AsError())
		}
	}
	return nil
}

// prepare runs PreFilter and selects the filters that apply to pod. It returns nil if no node can fit.
func (k *kubernetes) prepare(pod *corev1.Pod) fwk.CycleState {
	cycle := framework.NewCycleState()
	k.active = nil
	for _, p := range k.plugins {
		if pre, ok := p.(fwk.PreFilterPlugin); ok {
			if _, s := pre.PreFilter(k.t.Context(), cycle, pod, k.nodes); s.IsSkip() {
				continue
			} else if !s.IsSuccess() {
				return nil
			}
		}
		if filter, ok := p.(fwk.FilterPlugin); ok {
			k.active = append(k.active, filter)
		}
	}
	return cycle
}

// filterFailures returns the failures of all filters, whereas kube-scheduler stops at the first.
func (k *kubernetes) filterFailures(cycle fwk.CycleState, pod *corev1.Pod, n fwk.NodeInfo) (why []string) {
	for _, f := range k.active {
		if s := f.Filter(k.t.Context(), cycle, pod, n); s.Code() == fwk.Error {
			k.t.Fatal(s)
		} else if !s.IsSuccess() {
			why = append(why, s.Reasons()...)
		}
	}
	return why
}

// evaluate runs the filters, scoring and preemption for pod on every node.
func (k *kubernetes) evaluate(pod *corev1.Pod) (v verdict) {
	cycle := k.prepare(pod)
	if cycle == nil {
		return verdict{waits: true}
	}
	v.why = map[string][]string{}
	var fit []fwk.NodeInfo
	for _, n := range k.nodes {
		if why := k.filterFailures(cycle, pod, n); why != nil {
			v.why[n.Node().Name] = why
		} else {
			fit = append(fit, n)
		}
	}
	if len(fit) > 0 {
		v.points = relativeScores(k.points(cycle, pod, fit))
	}
	v.victims = k.victims(cycle, pod, slices.Collect(maps.Keys(v.why)))
	return v
}

func (k *kubernetes) points(cycle fwk.CycleState, pod *corev1.Pod, fit []fwk.NodeInfo) map[string]int {
	ctx, points := k.t.Context(), map[string]int{}
	for _, p := range k.plugins {
		scorer, scores := p.(fwk.ScorePlugin)
		if pre, ok := p.(fwk.PreScorePlugin); !scores || ok && pre.PreScore(ctx, cycle, pod, fit).IsSkip() {
			continue
		}
		var all fwk.NodeScoreList
		for _, n := range fit {
			score, s := scorer.Score(ctx, cycle, pod, n)
			must.Succeed(k.t, s.AsError())
			all = append(all, fwk.NodeScore{Name: n.Node().Name, Score: score})
		}
		if more := scorer.ScoreExtensions(); more != nil {
			must.Succeed(k.t, more.NormalizeScore(ctx, cycle, pod, all).AsError())
		}
		for _, s := range all {
			points[s.Name] += k.weights[p.Name()] * int(s.Score)
		}
	}
	return points
}

func (k *kubernetes) victims(cycle fwk.CycleState, pod *corev1.Pod, nodes []string) (v victims) {
	i := slices.IndexFunc(k.plugins, func(p fwk.Plugin) bool { return p.Name() == names.DefaultPreemption })
	plugin := k.plugins[i].(*defaultpreemption.DefaultPreemption)
	var infos []fwk.NodeInfo
	for _, name := range nodes {
		n, err := k.snapshot.Get(name)
		must.Succeed(k.t, err)
		infos = append(infos, n)
	}
	candidates, _, err := plugin.Evaluator.DryRunPreemption(k.t.Context(), cycle, pod, infos, k.budgets, 0, maxFeasibleNodes)
	must.Succeed(k.t, err)
	for _, c := range candidates {
		v.add(c.Name(), c.Victims().Pods, int(c.Victims().NumPDBViolations))
	}
	if best := plugin.Evaluator.SelectCandidate(k.t.Context(), candidates); best != nil {
		v.best = best.Name()
	}
	return v
}
