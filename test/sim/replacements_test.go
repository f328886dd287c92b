package sim

import (
	"context"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rebalance"
	"github.com/troupe-sh/troupe/api/trial"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// In a replacement trial, the leader starts a second copy of a failing pod on another node. These scenarios run one
// pod without probes on five nodes (cluster_test.go), whose clocks differ and whose leader changes during the trial.

func TestReplacementLeavesABadNode(t *testing.T) {
	runReplacement(t, func(r *replacementScenario) {
		r.failure = pick(r.w, []fake.Behaviour{images["fail:1"], images["bad:1"], {FailCreate: errBroken}})
		r.fails = func(node string) bool { return node == r.original.Spec.NodeName }
		if pod, outcome := r.run(); outcome != trial.Succeeded || r.fails(pod.Spec.NodeName) {
			r.w.Failf("the outcome is %s with the pod on %s, want a move from %s", outcome, pod.Spec.NodeName, r.original.Spec.NodeName)
		}
	})
}

// Some runs last longer than the minute for which a replacement must at least stay ready.
func TestReplacementOfAnAppThatCrashesEverywhere(t *testing.T) {
	runReplacement(t, func(r *replacementScenario) {
		r.failure = fake.Behaviour{Exits: true, ExitCode: 1, ExitAfter: pick(r.w, []time.Duration{time.Second, 10 * time.Second, 70 * time.Second})}
		r.fails = func(string) bool { return true }
		if pod, outcome := r.run(); outcome != trial.Failed || pod.UID != r.original.UID {
			r.w.Failf("the outcome is %s and %s remains, want a failed trial of %s", outcome, pod.Name, r.original.Name)
		}
	})
}

// The database comes back as the replacement starts, while the original has a back-off of 100 seconds.
func TestReplacementAfterADatabaseOutage(t *testing.T) {
	runReplacement(t, func(r *replacementScenario) {
		r.backoff = 50 * time.Second
		r.failure = images["fail:1"]
		r.fails = func(string) bool { return len(r.seen) == 1 }
		if pod, outcome := r.run(); outcome != trial.Abandoned || pod.UID != r.original.UID {
			r.w.Failf("the outcome is %s and %s remains, want an abandoned trial of %s", outcome, pod.Name, r.original.Name)
		}
	})
}

type replacementScenario struct {
	*fiveNodes
	fails   func(node string) bool // whether a container that is created there now behaves as failure says
	failure fake.Behaviour
	backoff time.Duration

	original *corev1.Pod
	seen     map[string]bool // the names of all pods so far
}

// runReplacement uses every eighth seed of a run of many.
func runReplacement(t *testing.T, scenario func(*replacementScenario)) {
	Run(t, func(w *World) {
		if *oneSeed == 0 && w.Seed()%8 != 0 {
			return
		}
		r := &replacementScenario{fiveNodes: newFiveNodes(w), backoff: 10 * time.Second, seen: map[string]bool{}}
		// No node may become unreachable, because that would move the pod too.
		r.group.stable = true
		w.Stall, w.Wire.Loss = 300*time.Millisecond, 0
		for _, m := range r.members {
			m.adjustDeps = func(d *actors.NodeDeps) { d.Backoff = r.backoff }
			m.runtime.Script(func(container.Spec) (fake.Behaviour, bool) { return r.failure, r.fails(m.name) })
		}
		scenario(r)
	})
}

// run creates the workload, and returns the pod that remains after exactly one trial.
func (r *replacementScenario) run() (*corev1.Pod, trial.Outcome) {
	r.start()
	r.converge(r.unsettled)
	labels := map[string]string{"app": "web"}
	r.user.create(&corev1.ReplicationController{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
		Spec: corev1.ReplicationControllerSpec{Selector: labels, Template: &corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "app:1"}}},
		}},
	}, desired{image: "app:1", replicas: 1})
	r.original = r.await("a scheduled pod", func(pods []*corev1.Pod) bool { return len(pods) == 1 && pods[0].Spec.NodeName != "" })

	r.await("a replacement", func(pods []*corev1.Pod) bool { return len(pods) == 2 })
	r.changeLeaderWithin(pick(r.w, []time.Duration{50 * time.Millisecond, time.Minute}))
	r.await("the first write of the trial's end", func(pods []*corev1.Pod) bool { return len(pods) == 1 || slices.ContainsFunc(pods, hasTrialOutcome) })
	r.changeLeaderWithin(50 * time.Millisecond)
	ended := func(pods []*corev1.Pod) bool { return len(pods) == 1 && hasTrialOutcome(pods[0]) }
	r.await("the trial's end", ended)

	r.w.Until(30*time.Second, func() bool { return len(r.activePods()) != 1 })
	remaining := r.await("one pod", ended)
	if len(r.seen) != 2 {
		r.w.Failf("got the pods %v, want the original and one replacement", sorted(r.seen))
	}
	return remaining, trial.Of(remaining).Outcome
}

func hasTrialOutcome(pod *corev1.Pod) bool {
	record := trial.Of(pod)
	return record != nil && record.Outcome != trial.Running
}

// await returns the first active pod once the condition holds.
func (r *replacementScenario) await(what string, condition func([]*corev1.Pod) bool) *corev1.Pod {
	var seq uint64
	var holds bool
	if !r.w.Until(15*time.Minute, func() bool {
		if r.hub().Seq() != seq {
			seq, holds = r.hub().Seq(), condition(r.activePods())
		}
		return holds
	}) {
		r.w.Failf("timed out waiting for %s", what)
	}
	return r.activePods()[0]
}

func (r *replacementScenario) activePods() (pods []*corev1.Pod) {
	for _, pod := range journal.MustList[*corev1.Pod](r.hub(), "default") {
		r.seen[pod.Name] = true
		if pod.DeletionTimestamp == nil {
			pods = append(pods, pod)
		}
	}
	return pods
}

func (r *replacementScenario) changeLeaderWithin(d time.Duration) {
	r.w.AfterFunc(r.w.between(0, d), func() {
		if l := r.group.leader; l != nil {
			l.stepDown()
		}
	})
}

// evict stands in for the Eviction API, in a cluster without PodDisruptionBudgets.
func (c *cluster) evict(_ context.Context, pod *corev1.Pod) error {
	c.w.AfterFunc(0, func() { c.user.remove(api.KeyOf(pod), nil, func(api.Object) {}, func() {}) })
	return nil
}

// isSurge reports whether p is the replacement of a pod that still exists.
func (a *auditor) isSurge(p *corev1.Pod) bool {
	original := p.Annotations[rebalance.ReplacesAnnotation]
	return original != "" && a.objects[journal.Key[*corev1.Pod](p.Namespace, original)] != nil
}
