package controltest_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/trial"
)

// A trial must not double or delete a pod that does useful work. trials_test.go has the fixture.

// backingOff returns the status of a container whose last run took ten seconds.
func backingOff(name string, exits, code int32) corev1.ContainerStatus {
	exit := &corev1.ContainerStateTerminated{ExitCode: code, StartedAt: metav1.NewTime(time.Now().Add(-10 * time.Second)), FinishedAt: metav1.Now()}
	return corev1.ContainerStatus{
		Name: name, RestartCount: exits - 1, LastTerminationState: corev1.ContainerState{Terminated: exit},
		State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
	}
}

func waitingWith(reason string) corev1.ContainerStatus {
	return corev1.ContainerStatus{Name: "c", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}}}
}

// unreadyStatus returns the write that reports a pod as not ready.
func (c trialWorld) unreadyStatus(key api.Key, containers ...corev1.ContainerStatus) command.Change {
	pod := c.pod(key).DeepCopy()
	pod.Status.Phase = corev1.PodRunning
	pod.Status.ContainerStatuses = containers
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse}}
	return command.Change{Op: command.Status, Key: key, Object: pod}
}

func (c trialWorld) exitCleanly(pod api.Key, exits int32) {
	c.Must(c.unreadyStatus(pod, backingOff("c", exits, 0)))
	c.Advance(time.Second)
}

// failProbe reports a stop by the node, after which the app has exited with code 0. As in a node's commits, the
// status precedes the Event.
func (c trialWorld) failProbe(pod api.Key, exits int32) {
	event := command.Event(c.pod(pod), c.Get, "kubelet", "", corev1.EventTypeNormal, "Killing", "Container c failed liveness probe", time.Now())
	event.Object.(*corev1.Event).InvolvedObject.FieldPath = "spec.containers{c}"
	c.Commit(c.unreadyStatus(pod, backingOff("c", exits, 0)), event)
	c.Advance(time.Minute)
}

func TestCleanExitsStartNoTrial(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		pod := c.deployOne()
		c.failProbe(pod, 1)
		for exits := int32(2); exits <= 5; exits++ {
			c.exitCleanly(pod, exits)
			c.expectNoTrial("after a clean exit")
		}
		c.crash(pod, 7)
		c.expectNoTrial("two failures after a clean exit")
		c.crash(pod, 8)
		c.newPod()
	})
}

func TestANewLeaderCountsNoExitThatMayHaveBeenClean(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		pod := c.deployOne()
		c.exitCleanly(pod, 5)
		c.crash(pod, 6)
		c.Fail(rebalancerPath)
		c.Advance(time.Minute)
		c.crash(pod, 7)
		c.expectNoTrial("two failures after a clean exit")
		c.crash(pod, 8)
		c.newPod()
	})
}

func TestFailedProbesStartATrialDespiteExitCodeZero(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		pod := c.deployOne()
		c.failProbe(pod, 1)
		c.Fail(rebalancerPath)
		c.failProbe(pod, 2)
		c.expectNoTrial("after two failed probes")
		c.failProbe(pod, 3)
		c.newPod()
	})
}

// Events outlive their pod, and a later pod can have the same name.
func TestEventsOfDeletedPodsStartNoTrial(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		pod := c.deployOne()
		for _, name := range []string{pod.Name, "deleted"} {
			deleted := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: name, UID: "deleted"}}
			for _, reason := range []string{"Killing", "Failed"} {
				event := command.Event(deleted, c.Get, "kubelet", "", corev1.EventTypeNormal, reason, "Container c", time.Now())
				event.Object.(*corev1.Event).InvolvedObject.FieldPath = "spec.containers{c}"
				c.Must(event)
			}
		}
		c.exitCleanly(pod, 3)
		c.expectNoTrial("after clean exits")
		if n := c.Restarts(rebalancerPath); n > 0 {
			t.Errorf("the rebalancer has failed %d times", n)
		}
	})
}

func TestNoTrialWhileAnotherContainerWorks(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		pod := c.deployOne(func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.Containers = append(d.Spec.Template.Spec.Containers, corev1.Container{Name: "sidecar", Image: "good"})
		})
		running := corev1.ContainerStatus{Name: "c", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
		c.Must(c.unreadyStatus(pod, running, backingOff("sidecar", 3, 1)))
		c.expectNoTrial("while the app runs")
		c.Must(c.unreadyStatus(pod, backingOff("c", 1, 0), backingOff("sidecar", 4, 1)))
		c.expectNoTrial("between two of the app's jobs")
		c.Must(c.unreadyStatus(pod, backingOff("c", 2, 1), backingOff("sidecar", 4, 1)))
		c.expectNoTrial("after the app's first crash")
		c.Must(c.unreadyStatus(pod, backingOff("c", 4, 1), backingOff("sidecar", 4, 1)))
		c.newPod()
	})
}

func TestAFailingInitContainerStartsATrialOnlyIfItBlocksTheApp(t *testing.T) {
	sidecar := new(corev1.ContainerRestartPolicyAlways)
	running := corev1.ContainerStatus{Name: "c", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
	for name, tc := range map[string]struct {
		policy *corev1.ContainerRestartPolicy
		app    corev1.ContainerStatus
		trials int
	}{
		"a sidecar of a running app":                {sidecar, running, 0},
		"a sidecar of an app that has crashed once": {sidecar, backingOff("c", 1, 1), 0},
		"a sidecar that never starts":               {sidecar, waitingWith("PodInitializing"), 1},
		"an init container in a new sandbox":        {nil, backingOff("c", 1, 1), 1},
	} {
		runTrials(t, func(c trialWorld) {
			pod := c.deployOne(func(d *appsv1.Deployment) {
				d.Spec.Template.Spec.InitContainers = []corev1.Container{{Name: "init", Image: "good", RestartPolicy: tc.policy}}
			})
			status := c.unreadyStatus(pod, tc.app)
			status.Object.(*corev1.Pod).Status.InitContainerStatuses = []corev1.ContainerStatus{backingOff("init", 3, 1)}
			c.Must(status)
			if got := len(c.newPods()); got != tc.trials {
				t.Errorf("%s: got %d trials, want %d", name, got, tc.trials)
			}
		})
	}
}

func TestAReleaseThatKeepsExitingCleanlyIsRolledBack(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		pod := c.rollOutWithRollback()
		c.run(pod, 0)
		c.exitCleanly(pod, 3)
		c.expectNoTrial("after three clean exits")
		c.Advance(6 * time.Second)
		expectImage(c.World, "good", "after three clean exits")
	})
}

func TestACleanRunOfTheOriginalEndsItsTrial(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		original := c.deployOne()
		replacement := c.startTrial(original)
		c.run(replacement, 0)
		c.exitCleanly(original, 4)
		c.Advance(time.Second)
		c.expectPods("during the replacement's job", original, replacement)
		c.exitCleanly(replacement, 1)
		c.Advance(time.Second)
		c.expectPods("after a clean run", original)
		expectEvent(c.World, "TrialAbandoned", "the original has recovered")
	})
}

func TestAReplacementFinishesItsJobWhileTheOriginalRunsALongOne(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		original := c.deployOne()
		replacement := c.startTrial(original)
		c.exitCleanly(replacement, 1)
		secondJob := backingOff("c", 2, 0)
		secondJob.Ready, secondJob.State = true, corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
		working := c.unreadyStatus(replacement, secondJob)
		working.Object.(*corev1.Pod).Status.Conditions[0].Status = corev1.ConditionTrue
		c.Must(working)
		c.run(original, 3)
		c.Advance(2 * trial.MinReady)
		c.expectPods("during the replacement's job", original, replacement)
		c.exitCleanly(replacement, 2)
		c.Advance(time.Second)
		c.expectPods("after that job", original)
	})
}

func TestAReplacementThatCompletesShortJobsTakesOver(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		original := c.deployOne()
		replacement := c.startTrial(original)
		c.run(replacement, 0)
		c.crash(original, 4)
		for jobs := int32(1); jobs <= 8; jobs++ {
			c.exitCleanly(replacement, jobs)
			c.Advance(15 * time.Second)
		}
		c.expectPods("after two minutes of jobs", replacement)
		expectEvent(c.World, "TrialSucceeded", "")
	})
}

// startRefusedTrial returns a ready replacement whose original cannot be evicted.
func (c trialWorld) startRefusedTrial(original api.Key) api.Key {
	c.T.Helper()
	c.refuse.Store(true)
	replacement := c.startTrial(original)
	c.run(replacement, 0)
	c.crash(original, 4)
	c.Advance(2 * trial.MinReady)
	return replacement
}

func TestBothPodsStayWhileABudgetRefusesTheEviction(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		original := c.deployOne()
		replacement := c.startRefusedTrial(original)
		expectEvent(c.World, "TrialWaiting", "would violate the budget")
		c.Advance(trial.Interval)
		c.Must(c.unreadyStatus(replacement, corev1.ContainerStatus{Name: "c", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}))
		c.Advance(time.Minute)
		c.run(replacement, 0)
		c.Fail(rebalancerPath)
		c.Advance(2 * trial.MinReady)
		c.crash(original, 5)
		c.expectPods("after an hour, a minute without readiness and a new leader", original, replacement)
		if text := trial.Of(c.pod(replacement)).Describe(); !strings.Contains(text, "keeps both pods") {
			t.Errorf("got the description %q, want one that says why both pods stay", text)
		}

		c.refuse.Store(false)
		c.Advance(time.Minute)
		c.expectPods("once the budget allows the eviction", replacement)
		expectEvent(c.World, "TrialSucceeded")
	})
}

func TestARefusedEvictionOfATrialIsRetriedEveryTenSeconds(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		c.startRefusedTrial(c.deployOne())
		c.refusals.Store(0)
		c.Advance(time.Minute)
		if got := c.refusals.Load(); got != 6 {
			t.Errorf("got %d evictions in a minute, want 6", got)
		}
	})
}

// Its cause, such as a database that was down, may have ended before the replacement became ready.
func TestAFailedRunThatBeganBeforeTheReplacementWasReadyProvesNothing(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		original := c.deployOne()
		replacement := c.startTrial(original)
		fourthRun := backingOff("c", 4, 1)
		fourthRun.State = corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
		c.Must(c.unreadyStatus(original, fourthRun))
		c.run(replacement, 0)
		c.crash(original, 4)
		c.Advance(2 * trial.MinReady)
		c.expectPods("after that run", original, replacement)
		c.crash(original, 5)
		c.expectPods("after the next run", replacement)
	})
}

func TestAWaitingTrialLetsOthersStart(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		first := c.deployOne()
		second := c.deployOne(func(d *appsv1.Deployment) { d.Name = "other" })
		c.startRefusedTrial(first)
		c.startTrial(second)
	})
}

// The original's next run never becomes ready, and never exits.
func TestAReadyReplacementOutlastsATrialWithoutAResult(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		original := c.deployOne()
		replacement := c.startTrial(original)
		c.run(replacement, 0)
		hanging := backingOff("c", 4, 1)
		hanging.State = corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
		c.Must(c.unreadyStatus(original, hanging))
		c.Advance(31 * time.Minute)
		c.expectPods("while the original is not ready", original, replacement)
		c.run(original, 3)
		c.Advance(2 * trial.MinReady)
		c.expectPods("after the original has recovered", original)
	})
}

func TestACleanRunOfASidecarEndsNoTrialWhileTheAppFails(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		original := c.deployOne(func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.Containers = append(d.Spec.Template.Spec.Containers, corev1.Container{Name: "sidecar", Image: "good"})
		})
		c.Must(c.unreadyStatus(original, backingOff("c", 3, 1), backingOff("sidecar", 4, 1)))
		replacement := c.newPod()
		c.run(replacement, 0)
		c.Must(c.unreadyStatus(original, backingOff("c", 3, 1), backingOff("sidecar", 5, 0)))
		c.Advance(2 * trial.MinReady)
		c.expectPods("while the app fails", original, replacement)

		running := corev1.ContainerStatus{Name: "c", Ready: true, RestartCount: 3, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
		c.Must(c.unreadyStatus(original, running, backingOff("sidecar", 5, 0)))
		c.Advance(10 * time.Second)
		c.expectPods("just after the app's next start", original, replacement)
		c.Advance(trial.MinReady)
		c.exitCleanly(replacement, 1)
		c.Advance(time.Second)
		c.expectPods("after the app has stayed ready", original)
	})
}
