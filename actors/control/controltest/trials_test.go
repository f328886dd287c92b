package controltest_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/api/podrestart"
	"github.com/troupe-sh/troupe/api/rebalance"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/api/trial"
	"github.com/troupe-sh/troupe/runtime/container"
	podstatus "github.com/troupe-sh/troupe/runtime/pod"
)

// In a trial, the rebalancer starts a replacement of a failing pod on another node. The tests play the nodes by
// writing pod statuses. A restart of the rebalancer loses its memory, as a change of leader does.

const rebalancerPath = "control/controllers/rebalancer"

type trialWorld struct{ *rebalanceWorld }

// runTrials starts with the nodes n1 and n2.
func runTrials(t *testing.T, body func(c trialWorld)) {
	t.Helper()
	runTrialsWith(t, actors.ControlDeps{}, body)
}

func runTrialsWith(t *testing.T, d actors.ControlDeps, body func(c trialWorld)) {
	t.Helper()
	c := trialWorld{&rebalanceWorld{}}
	d.Evict = c.evict
	d.Logs = func(context.Context, api.Key, string, bool) (string, error) { return "", nil }
	controltest.RunWith(t, d, func(w *controltest.World) {
		c.World = w
		c.addNode("n1")
		c.addNode("n2")
		body(c)
	})
}

// deployOne creates the Deployment "web" of the image "good" with one replica, and returns its ready pod.
func (c trialWorld) deployOne(edits ...func(*appsv1.Deployment)) api.Key {
	c.T.Helper()
	d := annotatedDeployment()
	d.Spec.Replicas = new(int32(1))
	d.Spec.Template.Spec.TerminationGracePeriodSeconds = new(int64)
	for _, edit := range edits {
		edit(d)
	}
	c.Create(d)
	pod := c.newPod()
	c.run(pod, 0)
	return pod
}

// newPods returns the pods for which the test has not reported a status yet.
func (c trialWorld) newPods() (keys []api.Key) {
	c.Advance(time.Second)
	for _, pod := range controltest.List[*corev1.Pod](c.World, "pods", "") {
		if len(pod.Status.ContainerStatuses) == 0 && pod.DeletionTimestamp == nil {
			keys = append(keys, api.KeyOf(pod))
		}
	}
	return keys
}

func (c trialWorld) newPod() api.Key {
	c.T.Helper()
	keys := c.newPods()
	if len(keys) != 1 {
		c.T.Fatalf("got the new pods %v, want one", keys)
	}
	return keys[0]
}

func (c trialWorld) expectNoTrial(when string) {
	c.T.Helper()
	if keys := c.newPods(); len(keys) > 0 {
		c.T.Fatalf("%s: got the new pods %v, want none", when, keys)
	}
}

func (c trialWorld) expectPods(when string, want ...api.Key) {
	c.T.Helper()
	var got []api.Key
	for _, pod := range controltest.List[*corev1.Pod](c.World, "pods", "") {
		if pod.DeletionTimestamp == nil {
			got = append(got, api.KeyOf(pod))
		}
	}
	slices.SortFunc(want, api.Key.Compare)
	if !slices.Equal(got, want) {
		c.T.Fatalf("%s: got the pods %v, want %v", when, got, want)
	}
}

func (c trialWorld) pod(key api.Key) *corev1.Pod { return c.Get(key).(*corev1.Pod) }

// run reports a pod as ready.
func (c trialWorld) run(pod api.Key, restarts int32) {
	setContainerStatus(c.World, c.pod(pod), corev1.ConditionTrue, corev1.ContainerStatus{
		Name: "c", Ready: true, RestartCount: restarts, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
	})
	c.Advance(time.Second)
}

// crash reports a pod as backing off after a number of exits.
func (c trialWorld) crash(pod api.Key, exits int32) { c.crashAfter(pod, exits, time.Second) }

func (c trialWorld) crashAfter(pod api.Key, exits int32, run time.Duration) {
	exit := &corev1.ContainerStateTerminated{ExitCode: 7, Reason: "Error", StartedAt: metav1.NewTime(time.Now().Add(-run)), FinishedAt: metav1.Now()}
	setContainerStatus(c.World, c.pod(pod), corev1.ConditionFalse, corev1.ContainerStatus{
		Name: "c", RestartCount: exits - 1, LastTerminationState: corev1.ContainerState{Terminated: exit},
		State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
	})
	c.Advance(time.Second)
}

// reboot reports that a reboot of its node has caused a pod's last exit.
func (c trialWorld) reboot(pod api.Key, exits int32) {
	setContainerStatus(c.World, c.pod(pod), corev1.ConditionFalse, corev1.ContainerStatus{
		Name: "c", RestartCount: exits - 1,
		State: corev1.ContainerState{Terminated: podstatus.Terminated(container.Container{ID: "lost"}, "")}, ContainerID: podstatus.FullID("lost"),
	})
	c.Advance(time.Second)
}

// startTrial lets a pod fail three times, and returns its replacement.
func (c trialWorld) startTrial(original api.Key) api.Key {
	c.T.Helper()
	c.crash(original, 3)
	return c.newPod()
}

// requestRestarts records that all of a pod's first n restarts were requested.
func (c trialWorld) requestRestarts(pod api.Key, n int) {
	controltest.Update(c.World, pod, func(p *corev1.Pod) {
		record := fmt.Sprintf(`{"uid":%q,"containers":{"c":{"restartCount":%d,"total":%[2]d}}}`, p.UID, n)
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, podrestart.Annotation, record)
	})
}

func TestTrialMovesAPodThatWorksElsewhere(t *testing.T) {
	for lastRun, required := range map[time.Duration]time.Duration{time.Second: time.Minute, 4 * time.Minute: 8 * time.Minute} {
		runTrials(t, func(c trialWorld) {
			original := c.deployOne()
			c.crashAfter(original, 2, lastRun)
			c.expectNoTrial("after two failures")
			c.crashAfter(original, 3, lastRun)
			replacement := c.newPod()
			from, to := c.pod(original).Spec.NodeName, c.pod(replacement).Spec.NodeName
			if from == to {
				t.Fatalf("both pods are on %s", from)
			}
			c.Fail(rebalancerPath)
			c.run(replacement, 0)
			c.Advance(30 * time.Second)
			c.run(replacement, 1) // a crash, which starts the wait again
			c.crashAfter(original, 4, lastRun)
			c.Advance(required - 5*time.Second)
			c.expectPods("before the replacement has been ready long enough", original, replacement)
			c.Advance(10 * time.Second)
			c.expectPods("afterwards", replacement)
			expectEvent(c.World, "TrialStarted", replacement.Name)
			expectEvent(c.World, "TrialSucceeded", "on node "+to, "On node "+from, "exit code 7")

			c.Fail(rebalancerPath)
			c.crash(replacement, 3)
			c.expectNoTrial("within the same hour")
		})
	}
}

func TestTrialWithoutSuccessChangesNothing(t *testing.T) {
	for text, tc := range map[string]struct {
		event string
		play  func(c trialWorld, original, replacement api.Key)
	}{
		"its replacement failed 3 times": {"TrialFailed", func(c trialWorld, _, replacement api.Key) { c.crash(replacement, 3) }},
		"was not ready after 5m":         {"TrialFailed", func(trialWorld, api.Key, api.Key) {}},
		"its replacement was deleted":    {"TrialAbandoned", func(c trialWorld, _, replacement api.Key) { c.Delete(replacement) }},
		// A database comes back during the original's longest back-off.
		"the original has recovered": {"TrialAbandoned", func(c trialWorld, original, replacement api.Key) {
			c.crash(original, 4)
			c.run(replacement, 0)
			c.Advance(5 * time.Minute)
			c.run(original, 4)
		}},
	} {
		t.Run(text, func(t *testing.T) {
			runTrials(t, func(c trialWorld) {
				original := c.deployOne()
				tc.play(c, original, c.startTrial(original))
				c.Advance(7 * time.Minute)
				c.expectPods("after the trial", original)
				expectEvent(c.World, tc.event, text)
			})
		})
	}
}

func TestOneTrialPerWorkloadAndHour(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		original := c.deployOne()
		c.crash(c.startTrial(original), 3)
		c.crash(original, 4)
		c.expectNoTrial("after a failed trial")
		c.Fail(rebalancerPath)
		c.Advance(trial.Interval - time.Minute)
		c.crash(original, 6)
		c.expectNoTrial("within the hour")
		c.Advance(time.Minute)
		c.crash(original, 7)
		c.newPod()
	})
}

// Admission leaves a pod for a later decision by neither allowing nor rejecting it.
func TestAReplacementThatAdmissionPostponesDoesNotUseUpTheTrial(t *testing.T) {
	var postpone atomic.Bool
	admit := func(_ context.Context, changes []command.Change) (allowed, _ []command.Change, _ []command.Result) {
		for _, change := range changes {
			if change.Op == command.Create && change.Key.Resource == "pods" {
				if postpone.Load() {
					continue
				}
				var err error
				if change.Object, err = strategy.Prepare(change.Object.DeepCopyObject().(api.Object)); err != nil {
					t.Error(err)
				}
			}
			allowed = append(allowed, change)
		}
		return allowed, nil, nil
	}
	runTrialsWith(t, actors.ControlDeps{Admit: admit}, func(c trialWorld) {
		original := c.deployOne()
		postpone.Store(true)
		c.crash(original, 3)
		c.expectNoTrial("while admission postpones pods")
		postpone.Store(false)
		c.crash(original, 4)
		c.newPod()
	})
}

func TestAReplacementThatIsLostWithItsNodeDoesNotUseUpTheTrial(t *testing.T) {
	for _, newLeader := range []bool{false, true} {
		runTrials(t, func(c trialWorld) {
			// With a grace period, the lost replacement remains as a terminating pod.
			original := c.deployOne(func(d *appsv1.Deployment) { d.Spec.Template.Spec.TerminationGracePeriodSeconds = new(int64(30)) })
			c.loseNodeOf(c.startTrial(original))
			c.Advance(6 * time.Minute)
			expectEvent(c.World, "TrialAbandoned", "lost with that node")
			if newLeader {
				c.Fail(rebalancerPath)
			}
			c.addNode("n3")
			c.Advance(time.Minute)
			c.crash(original, 5)
			c.loseNodeOf(c.newPod())
			c.Advance(6 * time.Minute)
			c.addNode("n4")
			c.crash(original, 6)
			c.expectNoTrial("after the second lost node")
		})
	}
}

func (c trialWorld) loseNodeOf(pod api.Key) {
	node := api.Key{Resource: "nodes", Name: c.pod(pod).Spec.NodeName}
	controltest.Update(c.World, node, func(n *corev1.Node) { n.Status.Conditions[0].Status = corev1.ConditionUnknown })
}

func TestALostNodeDoesNotHideTheOriginalsRecovery(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		original := c.deployOne()
		c.loseNodeOf(c.startTrial(original))
		c.exitCleanly(original, 4)
		c.Advance(time.Second)
		expectEvent(c.World, "TrialAbandoned", "the original has recovered")
	})
}

func TestAnEventSaysWhyNoOtherNodeFits(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		d := annotatedDeployment()
		d.Spec.Template.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{LabelSelector: d.Spec.Selector, TopologyKey: corev1.LabelHostname}},
		}}
		c.Create(d)
		pods := c.newPods()
		startPods(c.World, "good")
		c.crash(pods[0], 3)
		c.expectNoTrial("with a replica on each node")
		expectEvent(c.World, "TrialSkipped", pods[0].Name, "anti-affinity")
	})
}

func TestTrialAfterFailuresWithoutAContainer(t *testing.T) {
	for waiting, tc := range map[string]struct {
		event, fieldPath string
		eventsPerAttempt int32
	}{
		"ContainerCreating":    {"FailedCreatePodSandBox", "", 1},
		"CreateContainerError": {"Failed", "spec.containers{c}", 1},
		"StartTimedOut":        {"Failed", "spec.containers{c}", 1},
		"ImagePullBackOff":     {"Failed", "spec.containers{c}", 2},
	} {
		t.Run(waiting, func(t *testing.T) {
			runTrials(t, func(c trialWorld) {
				original := c.deployOne()
				setContainerStatus(c.World, c.pod(original), corev1.ConditionFalse, corev1.ContainerStatus{
					Name: "c", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: waiting}},
				})
				fail := func() {
					for range tc.eventsPerAttempt {
						event := command.Event(c.pod(original), c.Get, "kubelet", "", corev1.EventTypeWarning, tc.event, "broken", time.Now())
						event.Object.(*corev1.Event).InvolvedObject.FieldPath = tc.fieldPath
						c.Must(event)
					}
				}
				fail()
				fail()
				c.Fail(rebalancerPath)
				c.expectNoTrial("after two failures")
				fail()
				replacement := c.newPod()
				c.run(replacement, 0)
				fail()
				c.Advance(trial.MinReady + time.Second)
				c.expectPods("after the trial", replacement)
			})
		})
	}
}

func TestTrialNeedsThreeFailuresInARow(t *testing.T) {
	for name, restartFourTimes := range map[string]func(c trialWorld, pod api.Key){
		"a stable run":       func(c trialWorld, pod api.Key) { c.crashAfter(pod, 5, time.Hour) },
		"requested restarts": func(c trialWorld, pod api.Key) { c.requestRestarts(pod, 4) },
		"reboots":            func(c trialWorld, pod api.Key) { c.reboot(pod, 4) },
	} {
		runTrials(t, func(c trialWorld) {
			pod := c.deployOne()
			restartFourTimes(c, pod)
			c.crash(pod, 6)
			c.expectNoTrial("two failures after " + name)
			c.crash(pod, 7)
			c.newPod()
		})
	}
}

func TestPodsThatGetNoTrial(t *testing.T) {
	annotate := func(name, value string) func(*appsv1.Deployment) {
		return func(d *appsv1.Deployment) { d.Spec.Template.Annotations = map[string]string{name: value} }
	}
	for name, edit := range map[string]func(*appsv1.Deployment){
		"opted out":    annotate(rebalance.Annotation, "false"),
		"at most once": annotate(api.AtMostOnceAnnotation, "true"),
		"stopped":      annotate(dockercompat.StoppedAnnotation, "true"),
		"Compose":      annotate(dockercompat.KeepVolumesAnnotation, "c"),
		"Recreate":     func(d *appsv1.Deployment) { d.Spec.Strategy.Type = appsv1.RecreateDeploymentStrategyType },
		"emptyDir":     func(d *appsv1.Deployment) { d.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "v"}} },
		"no other node": func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "n1"}
		},
	} {
		runTrials(t, func(c trialWorld) {
			c.crash(c.deployOne(edit), 3)
			c.expectNoTrial(name)
		})
	}
	runTrialsWith(t, actors.ControlDeps{NoEscalation: true}, func(c trialWorld) {
		c.crash(c.deployOne(), 3)
		c.expectNoTrial("with escalation turned off")
	})
}

// A new leader reads the earlier failures from the Events.
func TestANewLeaderStartsNoTrialWithEscalationTurnedOff(t *testing.T) {
	runTrialsWith(t, actors.ControlDeps{NoEscalation: true}, func(c trialWorld) {
		pod := c.deployOne()
		c.Must(c.unreadyStatus(pod, waitingWith("ContainerCreating")))
		for range trial.MaxFailures {
			c.Must(command.Event(c.pod(pod), c.Get, "kubelet", "", corev1.EventTypeWarning, "FailedCreatePodSandBox", "broken", time.Now()))
		}
		c.Fail(rebalancerPath)
		c.expectNoTrial("after three failures")
		if n := c.Restarts(rebalancerPath); n != 1 {
			t.Errorf("the rebalancer was restarted %d times, want once", n)
		}
	})
}

func TestNoTrialWhileARolloutHasNoWorkingPod(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		c.deployOne()
		rollOutImage(c.World, "bad")
		c.crash(c.newPod(), 3)
		c.expectNoTrial("during an update")
	})
	runTrials(t, func(c trialWorld) {
		c.crash(c.rollOutWithRollback(), 3)
		c.expectNoTrial("during an update with rollback-on-failure")
	})
	runTrials(t, func(c trialWorld) {
		d := annotatedDeployment()
		d.Spec.Replicas = new(int32(2))
		c.Create(d)
		pods := c.newPods()
		c.crash(pods[0], 3)
		c.crash(pods[1], 3)
		c.expectNoTrial("during the first rollout")
		c.run(pods[1], 3)
		c.Advance(trial.MinReady)
		c.crash(pods[0], 4)
		c.newPod()
	})
}

// The namespace "a" has two failing workloads, which fail before those of "b" and "c".
func TestNamespacesTakeTurnsAtTrials(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		for _, name := range []string{"a", "b", "c"} {
			c.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
		}
		var originals []api.Key
		for i, namespace := range []string{"a", "a", "b", "c"} {
			originals = append(originals, c.deployOne(func(d *appsv1.Deployment) { d.Namespace, d.Name = namespace, fmt.Sprint("web", i) }))
		}
		for _, pod := range originals {
			c.crash(pod, 3)
		}
		for _, want := range []string{"ab", "bc", "ac"} {
			replacements := c.newPods()
			if len(replacements) != 2 || replacements[0].Namespace+replacements[1].Namespace != want {
				t.Fatalf("got the replacements %v, want one in each of the namespaces %q", replacements, want)
			}
			c.crash(replacements[0], 3)
		}
	})
}

// rollOutWithRollback rolls out the image "new" with rollback-on-failure, and returns its first pod.
func (c trialWorld) rollOutWithRollback() api.Key {
	c.T.Helper()
	c.deployOne(func(d *appsv1.Deployment) {
		d.Annotations = map[string]string{rollouts.RollbackAnnotation: "true"}
		d.Spec.ProgressDeadlineSeconds = new(int32(300))
	})
	rollOutImage(c.World, "new")
	return c.newPod()
}

// The pod has no probes, so its rollout completes before it crashes.
func TestTrialPreventsARollbackForOneBadNode(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		original := c.rollOutWithRollback()
		c.run(original, 0)
		replacement := c.startTrial(original)
		c.Advance(time.Minute)
		c.run(replacement, 0)
		c.crash(original, 4)
		c.Advance(3 * time.Minute)
		expectImage(c.World, "new", "after the trial")
		c.expectPods("after the trial", replacement)
	})
}

func TestRollbackWhenTheTrialCrashesToo(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		original := c.rollOutWithRollback()
		c.run(original, 0)
		c.crash(c.startTrial(original), 2)
		expectImage(c.World, "good", "after crashes on two nodes")
		restored := c.newPod()
		c.run(restored, 0)
		c.expectPods("after the rollback", restored)
	})
}

// failToStart reports three start errors of a pod.
func (c trialWorld) failToStart(pod api.Key) {
	exit := &corev1.ContainerStateTerminated{ExitCode: 128, Reason: "StartError"}
	setContainerStatus(c.World, c.pod(pod), corev1.ConditionFalse, corev1.ContainerStatus{
		Name: "c", RestartCount: 2, State: corev1.ContainerState{Terminated: exit},
	})
}

func (c trialWorld) setTestContainerFailure(node, cause string) {
	controltest.Update(c.World, api.Key{Resource: "nodes", Name: node}, func(n *corev1.Node) {
		metav1.SetMetaDataAnnotation(&n.ObjectMeta, string(nodecheck.TestContainer), cause)
	})
}

func TestRollbackOfAStartErrorWaitsForTheNodeCheck(t *testing.T) {
	for cause, image := range map[string]string{"": "good", "runc fails": "new"} {
		runTrials(t, func(c trialWorld) {
			pod := c.rollOutWithRollback()
			node := c.pod(pod).Spec.NodeName
			c.failToStart(pod)
			c.Advance(2 * time.Minute)
			c.setTestContainerFailure(node, cause)
			c.Advance(time.Minute)
			expectImage(c.World, image, "after the node's check")
			c.setTestContainerFailure(node, "")
			c.Advance(5 * time.Minute)
			expectImage(c.World, image, "during the back-off after the node's repair")
			c.Advance(5 * time.Minute)
			expectImage(c.World, "good", "when the pod still fails on a healthy node")
		})
	}
}

func TestRollbackDeadlineCountsOnlyHealthyNodes(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		pod := c.rollOutWithRollback()
		setContainerStatus(c.World, c.pod(pod), corev1.ConditionFalse, corev1.ContainerStatus{
			Name: "c", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "StartTimedOut"}},
		})
		c.Advance(20 * time.Minute)
		expectImage(c.World, "new", "while starts time out")
		controltest.Update(c.World, api.Key{Resource: "nodes", Name: c.pod(pod).Spec.NodeName}, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		c.Delete(pod)
		c.Advance(4 * time.Minute)
		expectImage(c.World, "new", "while the next pod starts on another node")
		c.Advance(90 * time.Second)
		expectImage(c.World, "good", "after that pod has missed the deadline too")
	})
}

func TestRollbackWhereNoTrialIsPossible(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		pod := c.rollOutWithRollback()
		c.requestRestarts(pod, 3)
		c.crash(pod, 5)
		c.Advance(6 * time.Second)
		expectImage(c.World, "new", "after three requested restarts and two crashes")
		c.crash(pod, 6)
		c.Advance(6 * time.Second)
		expectImage(c.World, "good", "after three crashes")
	})
}

func TestARebootCausesNoRollback(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		c.reboot(c.rollOutWithRollback(), 3)
		c.Advance(6 * time.Second)
		expectImage(c.World, "new", "after three reboots")
	})
}
