package hangs

import (
	"fmt"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab/apps"
)

var escalationRows = []row{
	{
		name:    "rollback-bad-node",
		fault:   "With `rollback-on-failure`, a new template's only pod lands on a node that can start no container",
		outcome: "The template is not rolled back. Once you delete that pod, the rollout finishes on another node.",
		nodes:   threeNodes, run: rollbackBadNode,
		harm: []apps.Harm{apps.DelayedJobs},
	},
	{
		name:    "rollback-start-error",
		fault:   "With `rollback-on-failure`, a new template's program does not exist",
		outcome: "The Deployment is rolled back.",
		nodes:   oneAndThree, shared: true,
		run: func(s *scenario) { rollsBack(s, app{command: "/missing"}) },
	},
	{
		name:    "rollback-hook",
		fault:   "With `rollback-on-failure`, a new template's `postStart` hook fails",
		outcome: "The Deployment is rolled back.",
		nodes:   oneAndThree, shared: true,
		run: func(s *scenario) { rollsBack(s, app{container: []string{postStart("exit 1")}}) },
	},
	{
		name:    "trial",
		fault:   "A pod keeps crashing on one node, which is otherwise healthy",
		outcome: "A replacement starts on another node. Once it has stayed ready, the original is evicted. The node is not tainted.",
		nodes:   threeNodes, shared: true, run: trial,
	},
	{
		name:    "broken-node",
		fault:   "A node can start no container",
		outcome: "It gets the taint `troupe.sh/test-container-failed` until it is repaired. Its failing pod moves, and its running pods stay.",
		nodes:   threeNodes, run: brokenNode,
		harm: []apps.Harm{apps.DelayedJobs},
	},
	{
		name:    "broken-last-node",
		fault:   "The only node can start no container",
		outcome: "`troupe why` reports `TestContainerFailed`. The node is not tainted.",
		nodes:   oneNode, run: brokenLastNode,
		harm: []apps.Harm{apps.DelayedJobs},
	},
	{
		name:    "cut-off-node",
		fault:   "No other node can reach a node's pods",
		outcome: "It gets the taint `troupe.sh/pod-network-unreachable` until it is repaired. Other nodes use a Service's other endpoints.",
		nodes:   threeNodes, run: cutOffNode,
		harm: []apps.Harm{apps.FailedRequests, apps.FailedWrites},
	},
	{
		name:    "cut-off-update",
		fault:   "You update a `hostNetwork` DaemonSet and a database on a node that has that taint",
		outcome: "Their new pods start on that node.",
		nodes:   threeNodes, run: updateOnCutOffNode,
		harm: []apps.Harm{apps.FailedRequests, apps.FailedHostRequests, apps.FailedWrites, apps.BrokenConnections, apps.Restarts},
	},
}

// deployGoodTemplate deploys "app" with rollback-on-failure, and waits until its template counts as good.
func (s *scenario) deployGoodTemplate() {
	const probation = time.Minute
	s.deploy(app{name: "app", rollback: true})
	s.awaitReady("app", 1)
	s.hold(probation)
}

func rollsBack(s *scenario, broken app) {
	s.deployGoodTemplate()
	s.protect("app", 1)
	broken.name = "app"
	broken.rollback = true
	s.deploy(broken)
	s.awaitEvent("app", "RolledBack") // waitTimeout is shorter than the progress deadline
}

func rollbackBadNode(s *scenario) {
	s.taintExpected = true
	uncordon := s.cordon(s.victim)
	s.deployGoodTemplate()
	uncordon()
	s.breakRunc()
	s.deployOnVictim(app{name: "app", rollback: true})
	s.hold(beyondEscalation)
	s.awaitTaints("troupe.sh/test-container-failed")
	s.checkNoEvent("TrialStarted") // the rollout has no working pod
	s.troupe("delete", "pods", "--field-selector", "spec.nodeName="+s.victim.Name)
	p := s.awaitMoved("app")
	if hasOldTemplate := p.Spec.Affinity == nil; hasOldTemplate {
		s.t.Errorf("pod %s has the old template", p.Name)
	}
	s.checkNoEvent("RolledBack")
}

// awaitMoved waits until an app's only pod is ready on another node than the victim.
func (s *scenario) awaitMoved(name string) corev1.Pod {
	s.t.Helper()
	return s.awaitPods(name, "runs only on another node", func(pods []corev1.Pod) bool {
		return len(pods) == 1 && e2e.IsReady(&pods[0]) && !s.isOnVictim(&pods[0])
	})[0]
}

func trial(s *scenario) {
	s.deployOnVictim(app{name: "app", script: fmt.Sprintf("[ $NODE != %s ] || { sleep 5; exit 1; }; %s", s.victim.Name, serve)})
	s.awaitEvent("app", "TrialStarted")
	replacement := s.awaitPod("app", "has a ready replacement", func(p *corev1.Pod) bool { return e2e.IsReady(p) && !s.isOnVictim(p) })
	s.awaitOutput("why -o yaml deployment app", "name: trial", s.victim.Name, replacement.Spec.NodeName)
	s.awaitMoved("app")
	if age := time.Since(replacement.CreationTimestamp.Time); age < time.Minute {
		s.t.Errorf("the original was evicted when its replacement was %s old, want at least a minute", age)
	}
	s.awaitEvent(replacement.Name, "TrialSucceeded")
	s.awaitTaints()
}

// breakNodeUnder rolls an app out on the victim, breaks runc there, and kills the app's container.
func (s *scenario) breakNodeUnder(name string) (original *corev1.Pod, repair func()) {
	s.deployOnVictim(app{name: name})
	s.troupe("rollout", "status", "deployment", name)
	original = s.awaitPod(name, "is ready", e2e.IsReady)
	container, _ := s.processesOf(original)
	repair = s.breakRunc()
	must.Succeed(s.t, syscall.Kill(container, syscall.SIGKILL))
	return original, repair
}

func brokenNode(s *scenario) {
	s.taintExpected = true
	_, repair := s.breakNodeUnder("app")
	s.awaitTaints("troupe.sh/test-container-failed")
	s.awaitEvent(s.victim.Name, "NodeTainted")
	s.awaitWhy("node "+s.victim.Name, "TestContainerFailed")
	s.deploy(app{name: "new", replicas: 3})
	s.awaitReady("new", 3)
	s.awaitMoved("app")

	repair()
	s.awaitTaints()
	s.awaitEvent(s.victim.Name, "TestContainerPassed")
	s.deployOnVictim(app{name: "later"})
	s.awaitReady("later", 1)
}

func brokenLastNode(s *scenario) {
	repair := s.breakRunc()
	s.deploy(app{name: "app"})
	s.awaitEvent(s.victim.Name, "TestContainerFailed")
	s.awaitWhy("node "+s.victim.Name, "TestContainerFailed")
	s.hold(aftermath)
	s.awaitTaints()

	repair()
	s.awaitEvent(s.victim.Name, "TestContainerPassed")
	s.runPod(app{name: "new"})
}

func cutOffNode(s *scenario) {
	s.taintExpected = true
	s.runPod(app{name: "local"})
	localURL := s.expose("local")
	s.troupe("create", "ingress", "web", "-n", "default", "--rule=/*=web:8080")
	ingressURL := e2e.URL(s.server.Addr, 80)
	s.awaitBackends(ingressURL, 3)
	s.serviceClient.expectOutage()
	s.network.SeparatePods(s.victim)
	s.awaitTaints("troupe.sh/pod-network-unreachable")
	s.awaitBackends(s.serviceClient.url, 2)
	s.serviceClient.endOutage()
	s.startClient(ingressURL, 2)
	s.awaitEvent(s.victim.Name, "PodNetworkUnreachable")
	s.awaitWhy("node "+s.victim.Name, "PodNetworkUnreachable")
	s.hold(aftermath)
	s.awaitReady("local", 1)
	if _, err := e2e.Get(s.victim, localURL); err != nil {
		s.t.Errorf("%s cannot reach its own pod: %v", s.victim.Name, err)
	}

	s.network.Heal()
	s.awaitTaints()
	s.awaitBackends(s.serviceClient.url, 3)
}

func updateOnCutOffNode(s *scenario) {
	s.taintExpected = true
	s.duringOutage(func() {
		s.network.SeparatePods(s.victim)
		s.awaitTaints("troupe.sh/pod-network-unreachable")
		ordinary := s.ordinary()
		ordinary.troupe("rollout", "restart", "daemonset/exporter", "statefulset/postgres")
		for _, name := range []string{"exporter", "postgres"} {
			ordinary.awaitPod(name, "has a new, ready pod on "+s.victim.Name, func(p *corev1.Pod) bool {
				return isRestartedByRollout(p) && s.isOnVictim(p) && e2e.IsReady(p)
			})
		}
		s.network.Heal()
		s.awaitTaints()
	}, s.serviceClient)
}

func isRestartedByRollout(p *corev1.Pod) bool {
	return p.Annotations["kubectl.kubernetes.io/restartedAt"] != ""
}
