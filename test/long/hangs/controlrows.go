package hangs

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab/apps"
)

// controlRows look like hangs or faulty nodes, but any remedy would do harm. Each lasts longer than
// the timeout that it could trip.
var controlRows = []row{
	{
		name:    "crashes-everywhere",
		fault:   "An app without probes crashes on every node, after 5 or 65 seconds",
		outcome: "Its pod stays. The trial on another node fails, and is reported as `TrialFailed`.",
		nodes:   threeNodes, run: crashesEverywhere,
	},
	{
		name:    "crashing-sidecar",
		fault:   "A pod's sidecar keeps crashing on one node, while its app works",
		outcome: "The pod stays, and no second copy starts.",
		nodes:   threeNodes, shared: true, run: crashingSidecar,
	},
	{
		name:    "cpu-starvation",
		fault:   "A node's agent, runtime and helpers share a twentieth of a CPU with a busy process",
		outcome: "Nothing is restarted, moved or tainted.",
		nodes:   oneAndThree, setup: setup{ingress: true, mounter: true}, run: cpuStarvation,
		harm: []apps.Harm{apps.DelayedJobs},
	},
	{
		name:    "slow-disk",
		fault:   "Writes to a node's disk take up to ten seconds",
		outcome: "Nothing is restarted, moved or tainted.",
		nodes:   oneAndThree, setup: setup{ingress: true, ownDisk: true}, run: slowDisk,
		harm: []apps.Harm{apps.FailedWrites, apps.DelayedJobs},
	},
	{
		name:    "stalled-disk",
		fault:   "The disk of a single-node cluster accepts no writes for minutes",
		outcome: "Nothing is restarted, and apps keep serving. In a larger cluster, this is a [partial failure](failures.md#partial-failures).",
		nodes:   oneNode, setup: setup{ingress: true, ownDisk: true}, run: stalledDisk,
		harm: []apps.Harm{apps.FailedWrites, apps.DelayedJobs},
	},
	{
		name:    "slow-pull",
		fault:   "An image pull takes over five minutes, but makes progress",
		outcome: "The pull is not interrupted.",
		nodes:   oneAndThree, shared: true, run: slowPull,
	},
	{
		name:    "suspended",
		fault:   "All nodes are suspended for minutes, like virtual machines on a laptop",
		outcome: "Nothing is restarted, moved or tainted when they resume.",
		nodes:   oneAndThree, setup: setup{ingress: true, mounter: true}, run: suspended,
		harm: []apps.Harm{apps.FailedRequests, apps.FailedHostRequests, apps.FailedWrites, apps.DelayedJobs},
	},
	{
		name:    "database-outage",
		fault:   "A database outage crashes all its clients",
		outcome: "The clients stay on their nodes, and recover with the database.",
		nodes:   oneAndThree, run: databaseOutage,
	},
	{
		name:    "split-network",
		fault:   "The pod network splits in half",
		outcome: "`troupe why` reports it. No node is tainted, and no pod is moved.",
		nodes:   []int{4}, run: splitNetwork,
		harm: []apps.Harm{apps.FailedRequests, apps.FailedWrites},
	},
	{
		name:    "broken-tenant",
		fault:   "A tenant's pods cannot start, and its NetworkPolicy denies all traffic",
		outcome: "Their node is not tainted.",
		nodes:   oneAndThree, shared: true, run: brokenTenant,
	},
	{
		name:    "escalation-off",
		fault:   "With `--escalation=false`, a node can start no container and loses its pod network",
		outcome: "No trial starts, and the node is not tainted.",
		nodes:   threeNodes, setup: setup{flags: []string{"--escalation=false"}}, run: escalationOff,
		harm: []apps.Harm{apps.FailedRequests, apps.FailedWrites, apps.DelayedJobs},
	},
}

// aftermath is the time in which a watchdog would act on a fault that has just ended.
const aftermath = 20 * time.Second

func crashesEverywhere(s *scenario) {
	s.deployOnVictim(app{name: "late", script: "sleep 65; exit 1"})
	late := s.awaitPod("late", "is scheduled", s.isOnVictim)
	s.deployOnVictim(app{name: "early", script: "sleep 5; exit 1"})
	early := s.awaitPod("early", "is scheduled", s.isOnVictim)
	for _, original := range []*corev1.Pod{early, late} {
		s.awaitEvent(original.Name, "TrialStarted")
		s.awaitEvent(original.Name, "TrialFailed")
		s.awaitPods(original.Labels["app"], "has one pod", func(pods []corev1.Pod) bool { return len(pods) == 1 })
		s.awaitOutput("why -o yaml pod "+original.Name, "name: trial")
	}
	s.checkNotEvicted(*early, *late)
}

func crashingSidecar(s *scenario) {
	s = s.ordinary()
	s.ordinaryApps.CrashSidecarOn(s.victim.Name)
	p := s.awaitPod("singleton", "keeps crashing", func(p *corev1.Pod) bool { return restarts(p) >= 4 })
	s.hold(beyondEscalation)
	s.ordinaryApps.CrashSidecarOn("")
	s.checkNoEvent("TrialStarted")
	s.checkNotEvicted(*p)
}

// provokeTestContainer creates a pod whose failed starts make the victim run its test container.
func (s *scenario) provokeTestContainer() {
	s.createPod(app{name: "broken", command: "/missing"})
	s.awaitPod("broken", "has failed", hasRestarted)
}

func cpuStarvation(s *scenario) {
	s.startProbedApp()
	s.provokeTestContainer()
	release := s.victim.Starve(5)
	s.createPod(app{name: "new"})
	s.hold(beyondWatchdogs)
	release()
	s.awaitReady("new", 1)
	s.hold(aftermath)
}

func slowDisk(s *scenario) {
	s.startProbedApp()
	s.provokeTestContainer()
	for began := time.Now(); time.Since(began) < beyondWatchdogs; time.Sleep(200 * time.Millisecond) {
		resume := s.disk.Stall(s.t)
		time.Sleep(10 * time.Second)
		resume()
	}
	s.runPod(app{name: "new"})
	s.hold(aftermath)
}

func stalledDisk(s *scenario) {
	s.startProbedApp()
	s.createPod(app{name: "logger", script: logEverySecond})
	s.protect("logger", 1)
	s.createPod(app{name: "crashing", script: "sleep 5; exit 1"}) // its restart makes containerd write
	s.awaitPod("crashing", "has restarted", hasRestarted)
	resume := s.disk.Stall(s.t)
	s.hold(beyondWatchdogs)
	resume()
	s.runPod(app{name: "new"})
	s.hold(aftermath)
}

func slowPull(s *scenario) {
	registry := s.startSlowRegistry(beyondPullTimeout)
	s.runPod(app{name: "app", image: registry.image})
	if n := registry.downloads.Load(); n != 1 {
		s.t.Errorf("the layer was requested %d times, want once", n)
	}
	s.checkNoEvent("Failed")
}

func suspended(s *scenario) {
	probedClient := s.startProbedApp()
	s.duringOutage(func() {
		for _, node := range s.nodes {
			resume := node.Suspend()
			defer resume()
		}
		s.hold(beyondWatchdogs)
	}, s.serviceClient, s.ingressClient, probedClient)
	s.runPod(app{name: "new"})
	s.hold(aftermath)
}

// databaseOutage ends at the worst time: just after a trial has started. Its replacement works, while the original
// backs off for longer than the replacement has to stay ready.
func databaseOutage(s *scenario) {
	otherNodes := s.nodes[:len(s.nodes)-1]
	uncordon := s.cordon(otherNodes...) // delays the trials
	s.runPod(app{name: "database"})
	url := s.expose("database")
	s.awaitBackends(url, 1)
	names := []string{"shop", "billing", "search"}
	var originals []corev1.Pod
	for _, name := range names {
		s.deploy(app{name: name, script: fmt.Sprintf("while wget -qO- %s; do sleep 3; done; sleep 10; exit 1", url)})
		originals = append(originals, s.awaitReady(name, 1)...)
	}
	s.troupe("exec", "database", "--", "rm", "/tmp/index.html")
	for _, name := range names {
		s.awaitPod(name, "keeps crashing", func(p *corev1.Pod) bool { return restarts(p) >= 4 && !e2e.IsReady(p) })
	}
	uncordon()
	expectsTrial := len(otherNodes) > 0
	if expectsTrial {
		s.awaitEvent("", "TrialStarted")
	}
	s.troupe("exec", "database", "--", "touch", "/tmp/index.html")
	if expectsTrial {
		s.awaitEvent("", "TrialAbandoned")
	}
	for _, name := range names {
		s.awaitReady(name, 1)
	}
	s.checkNotEvicted(originals...)
}

func splitNetwork(s *scenario) {
	s.duringOutage(func() {
		s.network.SeparatePods(s.nodes[2:]...)
		s.awaitFailedRequest()
		s.hold(beyondEscalation)
		s.awaitFailedRequest()
		s.awaitWhy("-A", "PeerUnreachable")
		s.network.Heal()
	}, s.serviceClient)
}

func brokenTenant(s *scenario) {
	s.apply(`apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny-all}
spec: {podSelector: {}, policyTypes: [Ingress, Egress]}`)
	broken := []app{
		{name: "missing-program", command: "/missing"},
		{name: "bad-directory", container: []string{"workingDir: /bin/sh"}},
		{name: "failing-hook", container: []string{postStart("exit 1")}},
	}
	for _, a := range broken {
		s.createPod(a)
		s.awaitPod(a.name, "has failed", hasRestarted)
	}
	s.hold(beyondEscalation)
	s.checkNoEvent("TestContainerFailed", "PodNetworkUnreachable")
}

func escalationOff(s *scenario) {
	original, _ := s.breakNodeUnder("app")
	s.duringOutage(func() {
		s.network.SeparatePods(s.victim)
		s.hold(beyondEscalation)
		s.awaitFailedRequest()
		s.awaitTaints()
		s.network.Heal()
	}, s.serviceClient)
	s.checkNoEvent("TrialStarted")
	s.checkNotEvicted(*original)
}
