//go:build integration && long

package twin

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
)

// These are the first and last steps of a random pod in TestSeeds. sc.step acts on both the Troupe and the Kubernetes
// node, and sc.settle waits until they agree. sc.oneIn(n) is true with the probability 1/n. A snapshot argument has
// patterns that Kubernetes must reach first, such as for the state of the container "a". holdEvent blocks a container's
// hook or SIGTERM handler until releaseEvent. c.start and c.stop update only the test's model of a container.

// createPod takes the pod through scheduling to its first running containers, unless it is deleted on the way.
func (sc *scenario) createPod() {
	spec, description := sc.generatePod()
	sc.step("create a pod with "+description, func(s *side) {
		s.prepareSeed()
		s.writeSource("secret", "0")
		for _, c := range sc.containers {
			s.holdEvent(c.name, "postStart")
		}
		s.createPod(seedPod, spec)
		// The finalizer keeps the final status.
		s.patchSeedPod(`{metadata: {labels: {version: "0"}, finalizers: [example.com/hold]}}`)
	})
	if sc.oneIn(40) {
		sc.deletePod()
		return
	}
	schedule := func(s *side) { s.patchSeedPod(`{spec: {schedulingGates: null}}`) }
	createConfig := func(s *side) { s.writeSource("config", "0") }
	if sc.oneIn(8) {
		sc.step("schedule it without its ConfigMap", schedule)
		sc.settle(snapshot{"a state": "waiting.*"})
		if sc.oneIn(3) {
			sc.deletePod()
			return
		}
		sc.step("create the ConfigMap", createConfig)
	} else {
		sc.step("create the ConfigMap", createConfig)
		sc.step("schedule the pod", schedule)
	}
	sc.startContainers()
}

// startContainers follows the first starts up to the init container or the end, and compares in each postStart hook.
func (sc *scenario) startContainers() {
	for _, c := range sc.containers {
		if c.starts > 0 {
			continue
		}
		c.start()
		if c.role == roleInit {
			break
		}
		if c.postStart {
			sc.settleEvents(c, "postStart")
			if sc.oneIn(15) {
				// Whether further containers start depends on when kubelet sees the deletion. The pod must only go.
				sc.requestDeletion(1)
				sc.step("finish the hooks", func(s *side) { s.releaseEvent("*", "postStart") })
				return
			}
			sc.step("finish the postStart hook of "+c.name, func(s *side) { s.releaseEvent(c.name, "postStart") })
		}
	}
	sc.settle(nil)
}

// exited follows the consequences of a container's exit.
func (sc *scenario) exited(c *containerModel, code int) {
	c.stop(code)
	policyRestarts := sc.policy == corev1.RestartPolicyAlways || sc.policy == corev1.RestartPolicyOnFailure && code != 0
	switch {
	case c.role == roleEphemeral:
	case c.role == roleInit && code == 0:
		sc.startContainers()
		return
	case c.role == roleSidecar || policyRestarts:
		c.start()
	case len(sc.running(roleApp)) == 0:
		sc.finish()
	}
	sc.settle(nil)
}

func (sc *scenario) finish() {
	sc.finished = true
	for _, c := range sc.running() {
		c.stop(c.stopCode)
	}
}

func (sc *scenario) requestDeletion(grace int64) {
	sc.deleted = true
	sc.step(fmt.Sprintf("delete the pod with a grace period of %d s", grace), func(s *side) {
		must.Succeed(s, s.pods().Delete(s.ctx, seedPod, metav1.DeleteOptions{GracePeriodSeconds: &grace}))
	})
}

// deletePod stops the containers one event at a time, or lets the grace period expire.
func (sc *scenario) deletePod() {
	sc.onBoth(func(s *side) {
		for _, c := range sc.running() {
			s.holdEvent(c.name, "preStop")
			s.holdEvent(c.name, "SIGTERM")
		}
	})
	if sc.oneIn(4) {
		sc.expireGracePeriod(pickOne[int64](sc, 1, 5))
		return
	}
	sc.requestDeletion(3600)
	sidecars := sc.running(roleSidecar)
	slices.Reverse(sidecars)
	for _, c := range append(sc.running(roleInit, roleApp, roleEphemeral), sidecars...) {
		if c.preStop {
			sc.settleEvents(c, "preStop")
			sc.step("finish the preStop hook of "+c.name, func(s *side) { s.releaseEvent(c.name, "preStop") })
		}
		sc.settleEvents(c, "SIGTERM")
		sc.step("let "+c.name+" exit", func(s *side) { s.releaseEvent(c.name, "SIGTERM") })
	}
	sc.finish()
	sc.settle(nil)
}

// expireGracePeriod deletes a pod whose containers do not exit. Load can only delay SIGKILL, so its earliest time is
// checked.
func (sc *scenario) expireGracePeriod(grace int64) {
	const rounding = 2 * time.Second // of the deadline and of finishedAt
	held, requested := sc.running(), time.Now()
	sc.requestDeletion(grace)
	for _, c := range held {
		c.stop(137)
	}
	sc.finish()
	sc.converge(sc.expectedStatus(), sc.readStatus) // on a busy machine, SIGKILL can overtake any event
	sc.onTroupe(func(s *side) {
		pod := s.pod(seedPod)
		for _, c := range held {
			exit := containerStatus(pod, c.name).State.Terminated
			if exit == nil || exit.FinishedAt.Add(rounding).Sub(requested) < time.Duration(grace)*time.Second {
				s.Fatalf("Troupe did not give %s its grace period of %d s from %s: %v", c.name, grace, requested, exit)
			}
		}
	})
}

func (sc *scenario) removeFinalizer() {
	sc.step("remove the finalizer", func(s *side) { s.patchSeedPod(`{metadata: {finalizers: null}}`) })
	sc.converge(snapshot{"phase": "gone"}, sc.readStatus)
	sc.onTroupe((*side).awaitNoProcesses)
}
