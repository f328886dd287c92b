package nodetest_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// w.Want checks a pod's phase and containers: "Running, c#1 running ready (3 Error)" means that container c has
// restarted once, after exit code 3. The default image runs until SIGTERM, and then exits with code 0.

// restartingAll makes exit code 9 of the main container at index restart all containers.
func restartingAll(index int) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		c := &p.Spec.Containers[index]
		c.RestartPolicy = new(corev1.ContainerRestartPolicyNever)
		c.RestartPolicyRules = []corev1.ContainerRestartRule{{
			Action:    corev1.ContainerRestartRuleActionRestartAllContainers,
			ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: corev1.ContainerRestartRuleOnExitCodesOpIn, Values: []int32{9}},
		}}
	}
}

// All containers run again, including init and completed ones, and the pod keeps its IP. The same exit code in a
// container without the rule restarts nothing.
func TestAnExitRestartsAllContainers(t *testing.T) {
	for _, agentDown := range []bool{false, true} {
		nodetest.Run(t, func(w *nodetest.World) {
			p := w.Make(nodetest.Pod("p", nodetest.Policy(corev1.RestartPolicyNever), func(p *corev1.Pod) {
				p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: "done", Image: nodetest.Image}, corev1.Container{Name: "runs", Image: nodetest.Image})
				p.Spec.InitContainers = []corev1.Container{{Name: "init", Image: nodetest.Image}}
			}, restartingAll(0)))
			exit := func(name string, attempt, code uint32) {
				w.Advance(5 * time.Second)
				w.Runtime.Exit(pod.ContainerID(p.UID, name, attempt), code)
				w.Advance(5 * time.Second)
			}
			exit("init", 0, 0)
			exit("done", 0, 0)
			address := w.Pod("p").Status.PodIP
			if agentDown {
				w.StopAgent()
			}
			exit("c", 0, 9)
			if agentDown {
				w.StartAgent()
			}
			exit("init", 1, 0)
			w.Want("p", "Running, c#1 running ready (9 Error), done#1 running ready (0 Completed), runs#1 running ready (0 Completed)")
			if s := w.Pod("p").Status; s.PodIP != address || s.InitContainerStatuses[0].RestartCount != 1 {
				t.Errorf("want the IP %s and one restart of init, got %+v", address, s)
			}
			exit("runs", 1, 9)
			w.Want("p", "Running, c#1 running ready (9 Error), done#1 running ready (0 Completed), runs#1 9 Error (0 Completed)")
		})
	}
}

// followedBy and firstAsSidecar (order_test.go) make d the only main container, and c a sidecar. The new agent could
// therefore mistake d's exit for the pod's success.
func TestAnInterruptedRestartOfAllContainersDoesNotCompleteThePod(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Runtime.AddImage("slow:1", fake.Behaviour{TermAfter: time.Second})
		p := w.Make(nodetest.Pod("job", nodetest.Policy(corev1.RestartPolicyNever), followedBy("d", "slow:1"), restartingAll(0), firstAsSidecar))
		w.Runtime.Exit(containerID(p, 0), 9)
		w.Advance(500 * time.Millisecond)
		w.StopAgent()
		w.Advance(time.Second) // d exits with code 0 because of its stop signal
		w.StartAgent()
		w.Advance(time.Minute)
		w.Want("job", "Running, d#1 running ready (0 Completed)")
	})
}
