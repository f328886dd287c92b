package controltest_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A reboot causes the third exit. With one node, no trial delays the rollback. trials_test.go has the helpers.
func TestARollbackCountsExitsSinceTheLastReboot(t *testing.T) {
	setReady := func(c trialWorld, status corev1.ConditionStatus) {
		node := c.Get(journal.Key[*corev1.Node]("", "n1")).(*corev1.Node).DeepCopy()
		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: status, LastTransitionTime: metav1.Now()}}
		c.Commit(command.Change{Op: command.Status, Key: api.KeyOf(node), Object: node})
	}
	for name, reboot := range map[string]func(c trialWorld, pod api.Key){
		"a power cut": func(c trialWorld, pod api.Key) { c.reboot(pod, 3) },
		"a graceful shutdown": func(c trialWorld, pod api.Key) {
			setReady(c, corev1.ConditionFalse)
			c.crash(pod, 3)
			setReady(c, corev1.ConditionTrue)
		},
		"a shutdown that no leader saw": func(c trialWorld, pod api.Key) {
			exit := &corev1.ContainerStateTerminated{ExitCode: 143, Reason: "Error", StartedAt: metav1.Now(), FinishedAt: metav1.Now()}
			c.Advance(30 * time.Second)
			setReady(c, corev1.ConditionTrue)
			setContainerStatus(c.World, c.pod(pod), corev1.ConditionFalse, corev1.ContainerStatus{
				Name: "c", RestartCount: 3, LastTerminationState: corev1.ContainerState{Terminated: exit},
				State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Now()}},
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			runTrials(t, func(c trialWorld) {
				c.Delete(journal.Key[*corev1.Node]("", "n2"))
				pod := c.rollOutWithRollback()
				c.crash(pod, 2)
				reboot(c, pod)
				c.Advance(6 * time.Second)
				c.crash(pod, 5)
				c.Advance(6 * time.Second)
				expectImage(c.World, "new", "after two crashes since the reboot")
				c.crash(pod, 6)
				c.Advance(6 * time.Second)
				expectImage(c.World, "good", "after three crashes since the reboot")
			})
		})
	}
}
