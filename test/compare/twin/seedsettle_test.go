//go:build integration && long

package twin

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"
)

// After each step, TestSeeds compares the facts of a [snapshot] on Troupe (ours) and Kubernetes (theirs). The expected
// patterns only tell when Kubernetes has completed the step. A snapshot maps names such as "phase", "CONTAINER state"
// or "CONTAINER /PATH" to text. Views are what a container sees of its variables and files, and events are its recorded
// starts, hooks and signals. isListed accepts the known differences in seedlisted_test.go.

// settle completes a step by comparing everything. want has patterns for facts that show the step's effect, beyond
// the containers' states.
func (sc *scenario) settle(want snapshot) {
	status, views := sc.expectedStatus(), snapshot{}
	for name, pattern := range want {
		if isFile := strings.Contains(name, " /"); isFile {
			views[name] = pattern
		} else {
			status[name] = pattern
		}
	}
	for _, c := range sc.running() {
		status[c.name+" events"] = fmt.Sprintf("(start.*){%d}", c.starts)
		views[c.name+" environment"], views[c.name+" mode of /v/data"] = fmt.Sprintf("image=%d .*", c.image), "d.*"
	}
	sc.awaitKubernetes(status, sc.readStatus, sc.readEvents)
	if !sc.needsSameKubelet {
		sc.allowKubeletRestart()
	}
	sc.converge(status, sc.readStatus, sc.readEvents)
	sc.converge(views, sc.readViews)
	sc.converge(nil, sc.readLogs)
	sc.beginTransition()
}

// settleEvents completes a step that leaves a container held in an event. Comparing then shows what the nodes do before
// that event ends. kubelet does not update the status meanwhile.
func (sc *scenario) settleEvents(c *containerModel, event string) {
	sc.converge(snapshot{c.name + " events": ".* " + event}, sc.readEvents)
}

// expectedStatus returns patterns for the status that follows from the model.
func (sc *scenario) expectedStatus() snapshot {
	want := snapshot{"condition PodResizeInProgress": ""}
	if sc.finished {
		want["phase"], want["condition PodReadyToStartContainers"] = "Succeeded|Failed", "(False.*)?"
	}
	for _, c := range sc.containers {
		switch {
		case c.running:
			want[c.name+" state"], want[c.name+" restarts"] = "running", fmt.Sprint(c.starts-1)
			if c.role == roleApp || c.role == roleSidecar {
				want[c.name+" started"], want[c.name+" ready"] = "true", fmt.Sprint(!c.unready)
			}
		case c.starts > 0:
			want[c.name+" state"] = "terminated.*"
		}
	}
	return want
}

// awaitKubernetes returns the facts on Kubernetes once they match the patterns.
func (sc *scenario) awaitKubernetes(want snapshot, readers ...snapshotReader) snapshot {
	for start := time.Now(); ; pauseSince(start) {
		facts, err := readSnapshot(sc.theirs, want, readers)
		if err == nil {
			return facts
		}
		if time.Since(start) > *kubernetesTimeout {
			sc.traceChanges(facts)
			sc.t.Fatalf("after the last step of the trace:\n%v", err)
		}
	}
}

// converge waits until the facts on Kubernetes match the patterns, and Troupe has the same facts. A restart of the
// agent could repair a difference, so it waits from the first comparison until the nodes agree. A restart between the
// step and that comparison can still hide one.
func (sc *scenario) converge(want snapshot, readers ...snapshotReader) {
	theirs := sc.awaitKubernetes(want, readers...)
	sc.restarter.troupeAPI.RLock()
	defer sc.restarter.troupeAPI.RUnlock()
	var waited time.Duration // for Troupe alone
	for start := time.Now(); ; theirs = sc.awaitKubernetes(want, readers...) {
		sc.traceChanges(theirs)
		attempt := time.Now()
		err := sc.compareWithTroupe(theirs, readers)
		if err == nil {
			return
		}
		if waited > *troupeTimeout {
			sc.t.Fatalf("after the last step of the trace:\n%v", err)
		}
		pauseSince(start)
		if !sc.restarter.kubeletDown.Load() {
			waited += time.Since(attempt)
		}
	}
}

func (sc *scenario) compareWithTroupe(theirs snapshot, readers []snapshotReader) error {
	ours, err := readSnapshot(sc.ours, nil, readers)
	if err != nil {
		return err
	}
	for _, name := range sets.List(sets.KeySet(ours).Union(sets.KeySet(theirs))) {
		if ours[name] != theirs[name] && !sc.isListed(name, ours[name], theirs[name]) {
			err = errors.Join(err, fmt.Errorf("DIFFERENT %s: Troupe %q, Kubernetes %q", name, ours[name], theirs[name]))
		}
	}
	return err
}

// pauseSince paces a poll more slowly than lab.Eventually, because many seeds poll at once.
func pauseSince(start time.Time) {
	time.Sleep(min(300*time.Millisecond+time.Since(start)/6, 3*time.Second))
}

func readSnapshot(s *side, want snapshot, readers []snapshotReader) (facts snapshot, err error) {
	facts = snapshot{}
	for _, read := range readers {
		if err := read(s, facts); err != nil {
			return nil, fmt.Errorf("ERROR on %s: %w", s.product, err)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if !matchesWhole(want[name], facts[name]) {
			err = errors.Join(err, fmt.Errorf("UNEXPECTED %s: %s has %q, the generator expects %q", name, s.product, facts[name], want[name]))
		}
	}
	return facts, err
}

func matchesWhole(pattern, text string) bool {
	return pattern == text || regexp.MustCompile("^(?:"+pattern+")$").MatchString(text)
}

// traceChanges adds the facts that have changed to the trace. Of the new facts, it adds only the states.
func (sc *scenario) traceChanges(facts snapshot) {
	if count := sc.restarter.count.Load(); count != sc.restartsSeen {
		sc.restartsSeen = count
		sc.trace.WriteString("           (a restart of the agents has begun)\n")
	}
	for _, name := range slices.Sorted(maps.Keys(facts)) {
		_, field, _ := strings.Cut(name, " ")
		if old, known := sc.last[name]; old != facts[name] && (known || field == "state") {
			fmt.Fprintf(&sc.trace, "           %s: %s\n", name, facts[name])
		}
	}
	maps.Copy(sc.last, facts)
}
