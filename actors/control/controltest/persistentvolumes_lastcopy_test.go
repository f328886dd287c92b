package controltest_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/persistent"
)

// The volume is on b and its standby copy on c (persistentvolumes_standby_test.go). No scheduled copy is due during
// these tests. w.runPods writes to the volume, and fails the test if a pod misses an earlier write.

var nodeB = api.Key{Resource: "nodes", Name: "b"}

func runWithDailyCopy(t *testing.T, body func(*volumeWorld)) {
	runWithDisks(t, map[string]string{"copySchedule": "@every 24h", "copyTo": "c", "failoverAfter": "30s"}, func(w *volumeWorld) {
		w.Advance(5 * time.Second)
		w.expectPrimaryAndStandby("b", "c")
		w.runPods()
		body(w)
	})
}

func (w *volumeWorld) onlyPod() *corev1.Pod {
	return controltest.List[*corev1.Pod](w.World, "pods", "")[0]
}

func (w *volumeWorld) cordonB() {
	controltest.Update(w.World, nodeB, func(n *corev1.Node) { n.Spec.Unschedulable = true })
	w.Advance(time.Second)
}

// reportStopStage sets the condition of b as its agent does.
func (w *volumeWorld) reportStopStage(stage nodecondition.StopStage) {
	controltest.Update(w.World, nodeB, func(n *corev1.Node) {
		n.Status.Conditions = n.Status.Conditions[:1]
		if stage != nodecondition.NotStopping {
			n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: nodecondition.Stopping, Status: corev1.ConditionTrue, Reason: string(stage)})
		}
	})
	w.Advance(time.Second)
}

// plannedStops stop the pod, which writes once more while it terminates.
var plannedStops = map[string]func(*volumeWorld){
	"a drain": func(w *volumeWorld) {
		w.cordonB()
		w.Must(command.BeginDelete(w.onlyPod(), time.Now()))
		w.Advance(time.Second)
		w.runPods()
		w.Advance(time.Second)
	},
	"troupe down": func(w *volumeWorld) {
		w.reportStopStage(nodecondition.StoppingPods)
		w.runPods()
		w.reportStopStage(nodecondition.PodsStopped)
	},
	"a shutdown in which other pods use up the time": func(w *volumeWorld) {
		report := func(state corev1.ContainerState) {
			controltest.Update(w.World, api.KeyOf(w.onlyPod()), func(p *corev1.Pod) {
				p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse, Reason: shutdown.Reason}}
				p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", State: state}}
			})
			w.Advance(time.Second)
		}
		w.reportStopStage(nodecondition.StoppingPods)
		report(corev1.ContainerState{Running: &corev1.ContainerStateRunning{}})
		w.runPods()
		report(corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}})
	},
}

func TestAPlannedStopUpdatesTheStandbyCopy(t *testing.T) {
	for name, stop := range plannedStops {
		t.Run(name, func(t *testing.T) {
			runWithDailyCopy(t, func(w *volumeWorld) {
				stop(w)
				w.Silence("b")
				w.Fail(why.Volumes + "/" + w.volume.Name) // like a new leader, it must not ask b for another copy
				w.Advance(3 * time.Minute)
				if on := w.runPods(); on != "c" {
					w.T.Errorf("the pod is on %q, want c: %s", on, w.Why(claimKey))
				}
			})
		})
	}
}

func TestWithoutItsLastCopyOnlyAPersonFailsAVolumeOver(t *testing.T) {
	for name, stop := range plannedStops {
		t.Run(name, func(t *testing.T) {
			runWithDailyCopy(t, func(w *volumeWorld) {
				w.Silence("c")
				w.Advance(10 * time.Second)
				stop(w)
				w.Silence("b")
				w.Advance(10 * time.Second)
				w.bringBack("c")
				w.Advance(10 * time.Minute)
				w.expectPrimaryAndStandby("b", "c")
				w.expectWhy("was drained or shut down, and the copy was not updated", "takes over")
				w.expectWhy("troupe volume failover -n default data", "taint")
				if failure := w.request(persistent.Request{Verb: persistent.FailOver}); failure != "" || w.status().Node != "c" {
					w.T.Errorf("a manual failover left the volume on %s: %s", w.status().Node, failure)
				}
			})
		})
	}
}

// The node loses power before its pod has stopped, returns, and later fails without warning.
func TestALaterCopyAllowsAutomaticFailoverAgain(t *testing.T) {
	runWithDailyCopy(t, func(w *volumeWorld) {
		w.reportStopStage(nodecondition.StoppingPods)
		w.Silence("b")
		w.Advance(10 * time.Minute)
		w.expectPrimaryAndStandby("b", "c")
		w.reportStopStage(nodecondition.NotStopping)
		w.bringBack("b")
		w.Advance(time.Minute)
		w.Silence("b")
		w.Advance(3 * time.Minute)
		if on := w.runPods(); on != "c" {
			w.T.Errorf("the pod is on %q, want c: %s", on, w.Why(claimKey))
		}
	})
}

func TestACordonedNodeThatFailsWithoutWarningFailsOver(t *testing.T) {
	runWithDailyCopy(t, func(w *volumeWorld) {
		w.cordonB()
		w.Silence("b")
		w.Advance(3 * time.Minute)
		if node := w.status().Node; node != "c" {
			w.T.Errorf("the volume is on %s, want c: %s", node, w.Why(claimKey))
		}
	})
}
