//go:build integration && long

package twin

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// TestSeeds runs a random pod on both systems. Its sidecars are named proxy and logger, and its app containers a and b.
// Each logs "run N" at its Nth start. A containerModel (seedpod_test.go) is a container's expected state, and its
// stateAfter(N) is a pattern for the state in which run N ended.

// listedDifference is a harmless difference between Troupe and Kubernetes that TestSeeds accepts. A fact is a named
// value of a pod's [snapshot].
type listedDifference struct {
	fact, troupe, kubernetes string                                  // patterns
	when                     func(sc *scenario, fact string) bool    // nil: always
	model                    func(*scenario, *containerModel) string // returns the pattern for Troupe, in place of troupe
	reason                   string
}

var listedDifferences = []listedDifference{
	{
		fact: "has an IP|condition PodReadyToStartContainers", troupe: "[Tt]rue", kubernetes: "[Ff]alse", when: whenNothingStarted,
		reason: "Troupe creates the sandbox while it waits for the volumes, so that pods start sooner",
	},
	{
		fact: "condition (Containers)?Ready", troupe: "False PodFailed", kubernetes: "False ContainersNotReady .*", when: whenFinished,
		reason: "kubelet keeps the earlier reason if it sets the phase only after the pod's last sync",
	},
	{
		fact: "has an IP", troupe: "true", kubernetes: "false", when: whenFinished,
		reason: "kubelet sometimes drops the address of a finished pod",
	},
	{
		fact: "unobserved generations", troupe: "0", kubernetes: "1", when: whenFinished,
		reason: "kubelet does not sync a finished pod again when it is deleted",
	},
	{
		fact: ".* last state", model: modelLastState, kubernetes: "none",
		reason: "kubelet forgets the previous run when it removes its container, at times even while the next one starts",
	},
	{
		fact: ".* previous log", model: modelPreviousLog, kubernetes: ".*previous terminated container .* not found.*|unable to retrieve container logs .*",
		reason: "kubelet removes the log with that container",
	},
	{
		fact: "(proxy|logger) state", troupe: `waiting\(ErrImageNeverPull\)`, kubernetes: `terminated\(Completed 0\).*`, when: whenSidecarLacksImage,
		reason: "kubelet does not show why a sidecar that has exited with 0 cannot restart",
	},
	{
		fact: "(proxy|logger) last state", troupe: `terminated\(Completed 0\).*`, kubernetes: "terminated.*", when: whenSidecarLacksImage,
		reason: "kubelet shows that exit as the sidecar's state",
	},
	{
		fact: "condition Initialized", troupe: "True", kubernetes: "False ContainersNotInitialized .*", when: whenDeletedDuringInit,
		reason: "Troupe reports an init container that exits with 0 after SIGTERM at once, and kubelet only after the sidecars have stopped",
	},
	{
		fact: "[ab] state", troupe: `terminated\(ContainerStatusUnknown 137\).*`, kubernetes: `waiting\(PodInitializing\)`, when: whenDeletedDuringInit,
		reason: "kubelet does not count a deleted pod as initialized while its init container has a last state",
	},
	{
		fact: `\S+ restarts`, model: modelRestarts, kubernetes: `\d+`, when: whenKubeletLostLastRun,
		reason: "kubelet removes a deleted pod's containers newest first, and can read the final status before it has removed all",
	},
	{
		fact: `\S+ state`, model: modelFinalState, kubernetes: "terminated.*", when: whenKubeletLostLastRun,
		reason: "kubelet then shows the exit of an earlier run",
	},
}

func modelLastState(sc *scenario, c *containerModel) string {
	switch {
	case c.imageMissing && sc.deleted: // the latest exit may have become the container's state
		return c.stateAfter(c.starts) + "|" + c.stateAfter(c.starts-1)
	case c.imageMissing:
		return c.stateAfter(c.starts)
	}
	return c.stateAfter(c.starts - 1)
}

func modelFinalState(_ *scenario, c *containerModel) string {
	if c.imageMissing { // the container may have been waiting when its pod ended
		return c.stateAfter(c.starts) + `|terminated\(ContainerStatusUnknown 137\).*`
	}
	return c.stateAfter(c.starts)
}

func modelPreviousLog(_ *scenario, c *containerModel) string { return fmt.Sprint("run ", c.starts-1) }

func modelRestarts(_ *scenario, c *containerModel) string { return fmt.Sprint(c.starts - 1) }

func whenNothingStarted(sc *scenario, _ string) bool { return sc.containers[0].starts == 0 }

func whenFinished(sc *scenario, _ string) bool { return sc.finished }

func whenSidecarLacksImage(sc *scenario, fact string) bool {
	return slices.ContainsFunc(sc.containers, func(c *containerModel) bool { return c.imageMissing && strings.HasPrefix(fact, c.name+" ") })
}

func whenDeletedDuringInit(sc *scenario, _ string) bool {
	return sc.deleted && slices.ContainsFunc(sc.containers, func(c *containerModel) bool { return c.role == roleApp && c.starts == 0 })
}

// whenKubeletLostLastRun holds if the restart count on Kubernetes has fallen for a container of a deleted pod.
func whenKubeletLostLastRun(sc *scenario, fact string) bool {
	name, _, _ := strings.Cut(fact, " ")
	reported, err := strconv.Atoi(sc.last[name+" restarts"])
	restartedMoreOften := func(c *containerModel) bool { return c.name == name && c.starts-1 > reported }
	return sc.deleted && sc.finished && err == nil && slices.ContainsFunc(sc.containers, restartedMoreOften)
}

func (sc *scenario) isListed(fact, ours, theirs string) bool {
	return slices.ContainsFunc(listedDifferences, func(d listedDifference) bool {
		if d.when != nil && !d.when(sc, fact) {
			return false
		}
		for _, c := range sc.containers {
			if d.model != nil && strings.HasPrefix(fact, c.name+" ") {
				d.troupe = d.model(sc, c)
			}
		}
		return matchesWhole(d.fact, fact) && matchesWhole(d.troupe, ours) && matchesWhole(d.kubernetes, theirs)
	})
}
