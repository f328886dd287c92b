package controltest_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	rebalancer "github.com/troupe-sh/troupe/actors/control/rebalance"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/rebalance"
)

// The rebalancer evens out the nodes' load. It starts a replacement on another node, and evicts the original once
// that is available. Requests and reports are stored in a ConfigMap.

var rebalanceConfigKey = api.Key{Resource: api.ConfigMaps, Namespace: rebalance.Namespace, Name: rebalance.Name}

type rebalanceWorld struct {
	*controltest.World
	refuse   atomic.Bool // evictions, as an exhausted PodDisruptionBudget does
	refusals atomic.Int32
}

// runRebalancer starts with the node n1.
func runRebalancer(t *testing.T, body func(c *rebalanceWorld)) {
	t.Helper()
	c := &rebalanceWorld{}
	controltest.RunWith(t, actors.ControlDeps{Evict: c.evict}, func(w *controltest.World) {
		c.World = w
		c.addNode("n1")
		w.Create(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: rebalanceConfigKey.Namespace, Name: rebalanceConfigKey.Name}})
		body(c)
	})
}

func (c *rebalanceWorld) evict(_ context.Context, pod *corev1.Pod) error {
	if c.refuse.Load() {
		c.refusals.Add(1)
		return errors.New("would violate the budget")
	}
	commit := &command.Commit{ID: "evict " + pod.Name, Changes: []command.Change{{Op: command.Delete, Key: api.KeyOf(pod)}}}
	return c.System.Root.RequestFuture(c.System.NewLocalPID(actors.RegistryPath), commit, time.Minute).Wait()
}

func (c *rebalanceWorld) addNode(name string) {
	capacity := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("4"), corev1.ResourceMemory: resource.MustParse("16Gi"), corev1.ResourcePods: resource.MustParse("110")}
	c.Put(&corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}},
		Status: corev1.NodeStatus{
			Capacity: capacity, Allocatable: capacity,
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}},
		},
	})
}

// deploy creates a Deployment with ready pods. The tests deploy before they add nodes, so that the pods start on n1.
func (c *rebalanceWorld) deploy(name string, replicas int32, edit func(*appsv1.DeploymentSpec)) {
	labels := map[string]string{"app": name}
	d := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec: appsv1.DeploymentSpec{Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels},
			Spec:       corev1.PodSpec{TerminationGracePeriodSeconds: new(int64), Containers: []corev1.Container{{Name: "c", Image: "web"}}},
		}},
	}
	if edit != nil {
		edit(&d.Spec)
	}
	c.Create(d)
	c.startPods()
}

// startPods makes new pods ready for ten seconds.
func (c *rebalanceWorld) startPods() {
	for range 10 {
		for _, pod := range controltest.List[*corev1.Pod](c.World, "pods", "") {
			if pod.Status.Phase != corev1.PodRunning {
				pod = pod.DeepCopy()
				pod.Status.Phase = corev1.PodRunning
				pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}}
				c.Commit(command.Change{Op: command.Status, Key: api.KeyOf(pod), Object: pod})
			}
		}
		c.Advance(time.Second)
	}
}

func (c *rebalanceWorld) request(r rebalance.Request) {
	controltest.Update(c.World, rebalanceConfigKey, func(m *corev1.ConfigMap) { rebalance.Set(m, rebalance.RequestKey, r) })
}

// report returns the report of a run that must have finished.
func (c *rebalanceWorld) report() *rebalance.Report {
	c.T.Helper()
	m := c.Get(rebalanceConfigKey).(*corev1.ConfigMap)
	r := rebalance.ReportOf(m)
	if r == nil || !r.Done || rebalance.RequestOf(m) != nil {
		c.T.Fatalf("the run has not finished: %v", m.Data)
	}
	return r
}

func (c *rebalanceWorld) expect(when string, want map[string]int) {
	c.T.Helper()
	got := map[string]int{}
	for _, pod := range controltest.List[*corev1.Pod](c.World, "pods", "") {
		if pod.DeletionTimestamp == nil {
			got[pod.Spec.NodeName]++
		}
	}
	if !maps.Equal(got, want) {
		c.T.Fatalf("%s: pods by node %v, want %v", when, got, want)
	}
}

func TestReplacementsStartBeforePodsStop(t *testing.T) {
	runRebalancer(t, func(c *rebalanceWorld) {
		c.deploy("web", 6, nil)
		c.addNode("n2")
		c.addNode("n3")
		c.request(rebalance.Request{ID: "dry", DryRun: true})
		plan := c.report()
		if len(plan.Moves) != 4 || plan.Nodes[0].Before.Pods != 6 || plan.Nodes[0].After.Pods != 2 {
			t.Errorf("got the plan %+v, want 4 moves that take n1 from 6 pods to 2", plan)
		}
		c.expect("after a dry run", map[string]int{"n1": 6})

		c.request(rebalance.Request{ID: "real"})
		c.Advance(time.Minute)
		c.expect("while the first replacement is not ready", map[string]int{"n1": 6, "n2": 1})
		if got := c.Why(api.Key{Resource: "deployments.apps", Namespace: "default", Name: "web"}); !strings.Contains(got, "is complete") {
			t.Errorf("why during a move: %s", got)
		}
		c.Fail("control/controllers/rebalancer")
		c.startPods()
		c.expect("afterwards", map[string]int{"n1": 2, "n2": 2, "n3": 2})
		done := c.report()
		if len(done.Moves) != 4 || done.Moves[0].Pod != plan.Moves[0].Pod || fmt.Sprint(done.Nodes) != fmt.Sprint(plan.Nodes) {
			t.Errorf("the run differs from its plan:\n%+v\n%+v", done, plan)
		}
		c.request(rebalance.Request{ID: "again"})
		if moves := c.report().Moves; len(moves) > 0 {
			t.Errorf("a balanced cluster moved %+v, want none", moves)
		}
	})
}

// Either the replacement never becomes ready, or the original's eviction is refused. A move times out after 5 minutes.
func TestFailedMoveKeepsThePod(t *testing.T) {
	for want, refuse := range map[string]bool{"was not ready within": false, "would violate the budget": true} {
		runRebalancer(t, func(c *rebalanceWorld) {
			c.deploy("web", 4, nil)
			before := fmt.Sprint(c.Names("pods", "default"))
			c.addNode("n2")
			c.refuse.Store(refuse)
			c.request(rebalance.Request{ID: "1"})
			if refuse {
				c.startPods()
			}
			c.Advance(6 * time.Minute)
			if moves := c.report().Moves; len(moves) != 1 || !strings.Contains(moves[0].Error, want) {
				t.Errorf("moves %+v, want one that failed with %q", moves, want)
			}
			c.expect("afterwards", map[string]int{"n1": 4})
			if after := fmt.Sprint(c.Names("pods", "default")); after != before {
				t.Errorf("pods %s, were %s", after, before)
			}
		})
	}
}

func TestPodsThatStay(t *testing.T) {
	onN1 := corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{"n1"}}}}
	volume := func(v corev1.VolumeSource) func(*appsv1.DeploymentSpec) {
		return func(d *appsv1.DeploymentSpec) {
			d.Template.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: v}}
		}
	}
	annotate := func(name, value string) func(*appsv1.DeploymentSpec) {
		return func(d *appsv1.DeploymentSpec) { d.Template.Annotations = map[string]string{name: value} }
	}
	for name, edit := range map[string]func(*appsv1.DeploymentSpec){
		"opted out":    annotate(rebalance.Annotation, "false"),
		"at most once": annotate(api.AtMostOnceAnnotation, "true"),
		"kept files":   annotate(dockercompat.KeepFilesAnnotation, "c"),
		"emptyDir":     volume(corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}),
		"hostPath":     volume(corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/data"}}),
		"Recreate":     func(d *appsv1.DeploymentSpec) { d.Strategy.Type = appsv1.RecreateDeploymentStrategyType },
		"nodeSelector": func(d *appsv1.DeploymentSpec) {
			d.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "n1"}
		},
		"preferred affinity": func(d *appsv1.DeploymentSpec) {
			d.Template.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{
				PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{{Weight: 100, Preference: onN1}},
			}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runRebalancer(t, func(c *rebalanceWorld) {
				c.deploy("pinned", 4, edit)
				c.deploy("free", 1, nil)
				c.addNode("n2")
				c.request(rebalance.Request{ID: "1", DryRun: true})
				if moves := c.report().Moves; len(moves) != 1 || !strings.HasPrefix(moves[0].Pod, "free-") {
					t.Errorf("got the moves %+v, want only the free pod", moves)
				}
			})
		})
	}
}

// The automatic policy checks the balance every minute, and uses a node only after it has been ready for 2 minutes.
func TestAutomaticPolicy(t *testing.T) {
	runRebalancer(t, func(c *rebalanceWorld) {
		c.deploy("a", 2, nil)
		c.deploy("b", 2, nil)
		c.addNode("n2")
		c.Advance(10 * time.Minute)
		c.expect("without the policy", map[string]int{"n1": 4})
		controltest.Update(c.World, rebalanceConfigKey, func(m *corev1.ConfigMap) { m.Data = map[string]string{rebalance.AutomaticKey: "true"} })
		c.startPods()
		c.expect("with the policy", map[string]int{"n1": 2, "n2": 2})

		c.deploy("c", 2, nil)
		c.addNode("n3")
		c.Advance(time.Minute)
		c.expect("while the new node settles", map[string]int{"n1": 3, "n2": 3})
		for range 20 {
			c.startPods()
		}
		c.expect("after it has settled", map[string]int{"n1": 2, "n2": 2, "n3": 2})
		seq := c.Journal.Hub().Snapshot().Last(api.ConfigMaps)
		c.Advance(10 * time.Minute)
		if now := c.Journal.Hub().Snapshot().Last(api.ConfigMaps); now != seq {
			t.Error("the policy writes while the cluster is balanced")
		}
	})
}

// startMove returns the replacement of one of the two pods of "web", which a requested run moves from n1 to n2.
func (c *rebalanceWorld) startMove(edit func(*appsv1.DeploymentSpec)) *corev1.Pod {
	c.T.Helper()
	c.deploy("web", 2, edit)
	c.addNode("n2")
	c.request(rebalance.Request{ID: "1"})
	for _, pod := range controltest.List[*corev1.Pod](c.World, "pods", "") {
		if pod.Spec.NodeName == "n2" {
			return pod
		}
	}
	c.T.Fatal("no replacement was created")
	return nil
}

func TestAMoveWaitsForMinReadySeconds(t *testing.T) {
	runRebalancer(t, func(c *rebalanceWorld) {
		c.startMove(func(d *appsv1.DeploymentSpec) { d.MinReadySeconds = 30 })
		c.startPods()
		c.expect("after ten seconds of readiness", map[string]int{"n1": 2, "n2": 1})
		c.Advance(30 * time.Second)
		c.expect("once the replacement is available", map[string]int{"n1": 1, "n2": 1})
	})
}

func TestAFailedMoveNamesTheProblemOfItsReplacement(t *testing.T) {
	for want, status := range map[string]corev1.ContainerStatus{
		"container c of its replacement keeps crashing": backingOff("c", 3, 1),
		"was not ready within 5m0s: ImagePullBackOff":   waitingWith("ImagePullBackOff"),
	} {
		runRebalancer(t, func(c *rebalanceWorld) {
			setContainerStatus(c.World, c.startMove(nil), corev1.ConditionFalse, status)
			c.Advance(6 * time.Minute)
			if moves := c.report().Moves; len(moves) != 1 || !strings.Contains(moves[0].Error, want) {
				t.Errorf("moves %+v, want one that failed with %q", moves, want)
			}
		})
	}
}

// The replacement keeps the annotation that names its original.
func TestANewLeaderResumesNoFinishedMove(t *testing.T) {
	runRebalancer(t, func(c *rebalanceWorld) {
		c.startMove(nil)
		c.startPods()
		c.Fail(rebalancerPath)
		c.request(rebalance.Request{ID: "2"})
		if moves := c.report().Moves; len(moves) > 0 {
			t.Errorf("got the moves %+v, want none", moves)
		}
	})
}

func TestPodsStayWhileTheirOwnBudgetIsNotMet(t *testing.T) {
	for app, want := range map[string]int{"web": 0, "other": 1} {
		runRebalancer(t, func(c *rebalanceWorld) {
			c.deploy("web", 2, nil)
			c.addNode("n2")
			c.Put(&policyv1.PodDisruptionBudget{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: app},
				Spec:       policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}},
				Status:     policyv1.PodDisruptionBudgetStatus{CurrentHealthy: 2, DesiredHealthy: 3},
			})
			c.request(rebalance.Request{ID: "1", DryRun: true})
			if moves := c.report().Moves; len(moves) != want {
				t.Errorf("with a budget for %s: got the moves %+v, want %d", app, moves, want)
			}
		})
	}
}

// A pod or its owner can be deleted while the plan is computed. The test calls a decider with such a plan.
func TestAnOutdatedPlanStartsNoMove(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(replicationController(1))
		owned := w.Names("pods", "default")[0]
		w.Create(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "orphan"}, Spec: rcPodSpec})
		w.Create(&corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Namespace: rebalanceConfigKey.Namespace, Name: rebalanceConfigKey.Name},
			Data:       map[string]string{rebalance.AutomaticKey: "true"},
		})
		for pod, want := range map[string]int{owned: 1, "orphan": 0, "deleted": 0} {
			plan := func(rebalance.Policy) rebalance.Report {
				return rebalance.Report{Moves: []rebalance.Move{{Namespace: "default", Pod: pod, From: "n1", To: "n2"}}}
			}
			if got := rebalancer.New(w.Journal.Hub(), plan, nil)(nil).Decide(time.Now()).Changes; len(got) != want {
				t.Errorf("a move of the pod %s: got %d changes, want %d", pod, len(got), want)
			}
		}
	})
}
