package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// TestFailurePoints (failpoints_test.go) runs a script of API actions once undisturbed, and then replays it with one
// actor panic or agent crash, at r.failedAt. A crashed agent is down for one second (agentDowntime). This file checks
// that the containers cannot tell the difference. Setting r.lastChange makes the current step a failure point.

// milestone is something that a container's process can observe. A hook counts when it has finished.
type milestone string

const (
	processStart milestone = "start"
	postStartEnd milestone = "postStart"
	preStopEnd   milestone = "preStop"
	stopSignal   milestone = "TERM"
	killSignal   milestone = "KILL"
	processExit  milestone = "exit"
)

const (
	// recordingDelay bounds the time between an operation and its checkpoint. Only a failure within it may
	// repeat a finished operation.
	recordingDelay = 1500 * time.Millisecond
	// graceTolerance covers agentDowntime and the world's random delays, in virtual time.
	graceTolerance = 3 * time.Second
)

// lifecycle is the history of one container.
type lifecycle struct {
	container  container.Container
	milestones []milestone
	at         map[milestone]time.Duration
	stopBegan  time.Duration // the start of the first preStop hook, or the first signal
	wasReady   bool
}

func (l *lifecycle) String() string {
	return fmt.Sprintf("%s#%d %s %s", l.container.Name, l.container.Attempt, l.container.Image, l.milestones)
}

func (l *lifecycle) has(m milestone) bool { return l.at[m] != 0 }

// reached records a milestone of a container that has not exited.
func (r *replay) reached(id string, m milestone) {
	l := r.lifecycles[id]
	switch {
	case l == nil || l.has(processExit):
	case !l.has(m):
		l.milestones, l.at[m] = append(l.milestones, m), r.w.now
		r.lastChange = fmt.Sprintf("%s#%d reaches %s", l.container.Name, l.container.Attempt, m)
		r.w.Note("%s", r.lastChange)
	case r.failedAt == 0 || r.failedAt-l.at[m] > recordingDelay:
		r.audit.fail("%s repeats %s", l, m)
	}
}

// stopping records that the agent has begun to stop a container. The container then passes its probes
// again, so that a restarted actor cannot make up for a lost verdict by probing.
func (r *replay) stopping(id string) {
	if l := r.lifecycles[id]; l != nil && l.stopBegan == 0 {
		l.stopBegan = r.w.now
		delete(r.unhealthy, id)
	}
}

// checkReadiness verifies that no container is ready before its postStart hook has finished, and that a
// healthy container stays ready.
func (r *replay) checkReadiness() error {
	for _, record := range r.hub().List("pods", "default") {
		p := r.audit.object(record).(*corev1.Pod)
		for _, s := range statuses(p) {
			l := r.lifecycles[pod.ContainerID(p.UID, s.Name, uint32(s.RestartCount))]
			if l == nil {
				continue
			}
			hooks := pod.PartOf(p, s.Name).Lifecycle
			hookPending := hooks != nil && hooks.PostStart != nil && !l.has(postStartEnd)
			healthy := l.stopBegan == 0 && !l.has(processExit)
			switch {
			case s.Ready && hookPending:
				return fmt.Errorf("%s is ready before its postStart hook has finished", l)
			case healthy && l.wasReady && !s.Ready:
				return fmt.Errorf("%s is healthy and no longer ready", l)
			}
			l.wasReady = s.Ready
		}
	}
	return nil
}

func (r *replay) sortedLifecycles() []*lifecycle {
	all := slices.SortedFunc(maps.Values(r.lifecycles), func(a, b *lifecycle) int { return strings.Compare(a.String(), b.String()) })
	return slices.DeleteFunc(all, func(l *lifecycle) bool { return r.script.mayRestartTwice && l.container.Attempt > 0 })
}

// checkLifecycles compares the milestones with the script's, and the grace periods and back-offs with
// those of the undisturbed run.
func (r *replay) checkLifecycles() error {
	all := r.sortedLifecycles()
	if got, want := fmt.Sprintf("%q", all), fmt.Sprintf("%q", r.script.lifecycles); got != want {
		return fmt.Errorf("the containers experienced %s; want %s", got, want)
	}
	if r.undisturbed == nil {
		return nil
	}
	for i, reference := range r.undisturbed.sortedLifecycles() {
		l := all[i]
		got, want := l.at[killSignal]-l.stopBegan, reference.at[killSignal]-reference.stopBegan
		if l.has(killSignal) && (got-want).Abs() > graceTolerance {
			return fmt.Errorf("%s had a grace period of %s, want %s", l, got, want)
		}
		if got, want := r.backOffBefore(l), r.undisturbed.backOffBefore(reference); got < want-graceTolerance {
			return fmt.Errorf("%s started after a back-off of %s, want %s", l, got, want)
		}
	}
	return nil
}

// backOffBefore returns the time between the exit of l's predecessor and l's start.
func (r *replay) backOffBefore(l *lifecycle) time.Duration {
	c := l.container
	previous := r.lifecycles[pod.ContainerID(pod.UIDOf(c.ID), c.Name, c.Attempt-1)]
	if previous == nil {
		return 0
	}
	return l.at[processStart] - previous.at[processExit]
}
