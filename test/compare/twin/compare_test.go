//go:build integration && long

package twin

import (
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/troupe-sh/troupe/test/lab"
)

// A case runs on two single-node clusters: Troupe (ours) and real Kubernetes (theirs). A side (side_test.go) is one of
// those runs. Kubernetes supplies the expected values.

// observation is a named value that one side has seen.
type observation struct {
	name, value string
	// With a reason, Troupe's value is compared with required, and not with Kubernetes' value.
	required, reason string
}

// observe records a value, formatted with %v, that must be equal on both sides.
func (s *side) observe(name string, value any) {
	s.observations = append(s.observations, observation{name: name, value: fmt.Sprint(value)})
}

// observeListed records a value that may differ for the given reason. On Troupe, it must equal required.
func (s *side) observeListed(name string, value, required any, reason string) {
	s.observations = append(s.observations, observation{name, fmt.Sprint(value), fmt.Sprint(required), reason})
}

// compare runs a case on both nodes, in parallel with other cases.
func compare(t *testing.T, run func(*side)) {
	t.Helper()
	t.Parallel()
	compareAlone(t, run)
}

var namespaceCount atomic.Int64

// compareAlone is compare for a top-level test that changes the node. The case must undo its changes with s.Cleanup.
func compareAlone(t *testing.T, run func(*side)) {
	t.Helper()
	namespace := fmt.Sprint("twin-", namespaceCount.Add(1))
	ours, theirs := &side{testNode: troupeNode, namespace: namespace}, &side{testNode: kubernetesNode, namespace: namespace}
	var sides sync.WaitGroup
	for _, s := range []*side{ours, theirs} {
		sides.Go(func() { s.runCase(t, run) })
	}
	sides.Wait()
	if report, ok := compareObservations(ours.observations, theirs.observations); ok {
		t.Logf("namespace %s:\n%s", namespace, report)
	} else {
		t.Errorf("namespace %s:\n%s", namespace, report)
	}
}

func (s *side) runCase(t *testing.T, run func(*side)) {
	var log strings.Builder
	defer func() {
		if p := recover(); p != nil {
			t.Errorf("the case panicked on %s: %v\n%s%s", s.product, p, &log, debug.Stack())
		}
	}()
	ok := lab.Outside(&log, func(tb lab.TB) {
		s.TB, s.ctx = tb, t.Context()
		s.createNamespace()
		s.Cleanup(s.deleteNamespace)
		run(s)
	})
	if !ok {
		t.Errorf("the case failed on %s:\n%s", s.product, &log)
	} else if log.Len() > 0 {
		t.Logf("on %s:\n%s", s.product, &log)
	}
}

// compareObservations pairs the observations by name, and in their order if a name repeats.
func compareObservations(ours, theirs []observation) (report string, ok bool) {
	if len(ours)+len(theirs) == 0 {
		return "the case observed nothing", false
	}
	ok, ours = true, slices.Clone(ours)
	var out strings.Builder
	indent := strings.NewReplacer("\n", "\n                ").Replace
	differs := func(name, our, source, their string) {
		ok = false
		fmt.Fprintf(&out, "DIFFERENT %s\n    Troupe:     %s\n    %-11s %s\n", name, indent(our), source+":", indent(their))
	}
	var unpaired []string
	for _, their := range theirs {
		i := slices.IndexFunc(ours, func(o observation) bool { return o.name == their.name })
		if i < 0 {
			unpaired = append(unpaired, fmt.Sprintf("ONLY ON KUBERNETES %s: %s\n", their.name, indent(their.value)))
			continue
		}
		switch our := ours[i]; {
		case our.reason != "" && our.value != our.required:
			differs(our.name+" ("+our.reason+")", our.value, "required", our.required)
		case our.value == their.value:
			fmt.Fprintf(&out, "%s: %s\n", our.name, indent(our.value))
		case our.reason != "":
			fmt.Fprintf(&out, "%s: %s (Kubernetes: %s; %s)\n", our.name, indent(our.value), indent(their.value), our.reason)
		default:
			differs(our.name, our.value, "Kubernetes", their.value)
		}
		ours = slices.Delete(ours, i, i+1)
	}
	for _, our := range ours {
		unpaired = append(unpaired, fmt.Sprintf("ONLY ON TROUPE %s: %s\n", our.name, indent(our.value)))
	}
	const maxUnpaired = 8 // a side that fails omits all later observations
	return out.String() + strings.Join(unpaired[:min(len(unpaired), maxUnpaired)], ""), ok && len(unpaired) == 0
}
