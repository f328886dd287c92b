//go:build integration && long

package twin

import "strings"

// TestSeeds compares the order of events in containers on Troupe and Kubernetes. These are not Event objects. Each
// container appends "start", "postStart", "preStop" and "SIGTERM" to its file NAME.events. A pod is settled when both
// nodes agree after a step. "Restart" here means that of Troupe's agent and kubelet, which sc.restarter counts.

// transition spans the steps from one settled state of a pod to the next.
type transition struct {
	earlierRestarts int64 // that were complete when it began
	interrupted     bool  // a restart of the agents has overlapped it
}

// containerEvent identifies an event in one run of a container.
type containerEvent struct {
	container, name string
	run             int
}

// readEvents reads the starts, hooks and signals that each container has recorded, in their order.
//
// Troupe may repeat a hook only if a restart has overlapped the transition that first ran it. kubelet's repetitions
// are always dropped, because Troupe need not match them.
func (sc *scenario) readEvents(s *side, facts snapshot) error {
	if sc.restarter.count.Load() > sc.transition.earlierRestarts {
		sc.transition.interrupted = true
	}
	for _, c := range sc.containers {
		var names []string
		run, seen := 0, map[containerEvent]bool{}
		for name := range strings.FieldsSeq(s.readControl(c.name + ".events")) {
			if name == "start" {
				run++
			}
			event := containerEvent{c.name, name, run}
			if sc.eventTransitions[event] == nil {
				sc.eventTransitions[event] = sc.transition
			}
			if mayRepeat := !s.isTroupe() || sc.eventTransitions[event].interrupted; !seen[event] || !mayRepeat {
				names = append(names, name)
			}
			seen[event] = true
		}
		facts[c.name+" events"] = strings.Join(names, " ")
	}
	return nil
}

func (sc *scenario) beginTransition() {
	sc.transition = &transition{earlierRestarts: sc.restarter.completed.Load()}
}
