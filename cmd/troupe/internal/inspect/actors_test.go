package inspect

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/messages"
)

// An actor is a supervised component of the agent that handles one message at a time from its mailbox. Its path is its
// place in the supervision tree, and Why describes its purpose. These tests cover the output of "troupe actors".

func someActors() (all []*messages.Actor) {
	for _, path := range []string{"control", "control/pods", "control/scheduler", "node", "node/pods", "node/pods/default.web", "node/pods/default.web/web"} {
		all = append(all, &messages.Actor{Path: path, State: "Active", Why: "to be there"})
	}
	return all
}

func TestAnActorIsNamedByTheEndOfItsPath(t *testing.T) {
	for name, want := range map[string]string{
		"scheduler":         "control/scheduler",
		"control/scheduler": "control/scheduler",
		"node/pods":         "node/pods",
		"default.web":       "node/pods/default.web",
		"default.web/web":   "node/pods/default.web/web",
		"control":           "control",
		"uler":              "",
		"pods":              "control/pods node/pods",
	} {
		var got []string
		for _, a := range actorsNamed(someActors(), name) {
			got = append(got, a.Path)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q; want %q", name, got, want)
		}
	}
}

// Shell completion offers full paths, and endings of paths that identify one actor.
func TestActorsAreCompleted(t *testing.T) {
	for prefix, want := range map[string][]string{
		"control/": {"control/pods", "control/scheduler"},
		"sch":      {"scheduler"},
		"pod":      {"pods/default.web", "pods/default.web/web"}, // "pods" is ambiguous
		"x":        nil,
	} {
		if d := cmp.Diff(want, completions(someActors(), prefix)); d != "" {
			t.Errorf("%q: %s", prefix, d)
		}
	}
}

func TestPathsOfActorsAreShown(t *testing.T) {
	print := func(format string) string {
		t.Helper()
		var out bytes.Buffer
		if err := printActors(&out, actorsOptions{format: format}, someActors()[:3]); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	if d := cmp.Diff("control\ncontrol/pods\ncontrol/scheduler\n", print("name")); d != "" {
		t.Error(d)
	}
	if out := print("wide"); !strings.Contains(out, "to be there   control/scheduler ") {
		t.Errorf("the wide output lacks the purpose or the path:\n%s", out)
	}
}

// Each ranking omits the actors whose value is zero. A message that is still being handled counts as the slowest once
// it has taken longest, so images.Sweep replaces images.Pull.
func TestHotActorsAreRanked(t *testing.T) {
	all := []*messages.Actor{
		{Node: "n1", Path: "control/registry", State: "Running", Mailbox: 40, Oldest: durationpb.New(3 * time.Second), Slowest: durationpb.New(time.Millisecond), SlowestMessage: "command.Commit"},
		{Node: "n2", Path: "node/images", State: "Running", Slowest: durationpb.New(time.Second), SlowestMessage: "images.Pull", Handling: "images.Sweep", HandlingFor: durationpb.New(12345 * time.Millisecond)},
		{Node: "n2", Path: "node/pods/a.b", State: "Failed", Restarts: 5, LastFailure: "index out of range"},
		{Node: "n2", Path: "node/volumes", State: "Running", OldestCall: &messages.ActorCall{Name: "mount volumes", Age: durationpb.New(3 * time.Minute), Overdue: true}},
	}
	var out bytes.Buffer
	if err := printHot(&out, "", all); err != nil {
		t.Fatal(err)
	}
	want := `Longest waiting messages:
ACTOR                 STATE     MAILBOX   HANDLED   BUSY   RESTARTS   OLDEST
n1:control/registry   Running   40        0         0s     0          3s

Slowest:
ACTOR                 STATE     MAILBOX   HANDLED   BUSY   RESTARTS   ONE MESSAGE
n2:node/images        Running   0         0         0s     0          12.3s images.Sweep
n1:control/registry   Running   40        0         0s     0          1ms command.Commit

Most restarted:
ACTOR              STATE    MAILBOX   HANDLED   BUSY   RESTARTS   LAST FAILURE
n2:node/pods/a.b   Failed   0         0         0s     5          index out of range

Oldest calls:
ACTOR             STATE     MAILBOX   HANDLED   BUSY   RESTARTS   CALL
n2:node/volumes   Running   0         0         0s     0          3m0s mount volumes (overdue)
`
	if d := cmp.Diff(want, out.String()); d != "" {
		t.Error(d)
	}
}

// A pending item with a Due time is shown with the time left, and one without it with the time waited.
func TestAnActorIsDescribed(t *testing.T) {
	now := time.Unix(1700000000, 0)
	a := &messages.Actor{
		Node: "n1", Path: "node/pods/a.b", Why: "runs a pod", State: "Failed", Handled: 7, Busy: durationpb.New(1234567 * time.Nanosecond), Restarts: 5,
		Pending: []*messages.ActorPending{
			{What: "podworker.sandbox", Since: timestamppb.New(now.Add(-time.Minute))},
			{What: "podworker.again", Since: timestamppb.New(now), Due: timestamppb.New(now.Add(time.Hour))},
		},
		LastFailure: "index out of range", LastFailureTime: timestamppb.New(now.Add(-2 * time.Minute)), LastMessage: "*podworker.started", LastStack: "a.go:1\nb.go:2\n",
	}
	var out bytes.Buffer
	if err := describeActor(&out, a, nil, now); err != nil {
		t.Fatal(err)
	}
	want := `Actor:         node/pods/a.b
Node:          n1
Why:           runs a pod
State:         Failed
Mailbox:       0
Handled:       7 in 1.23ms
Slowest:       <none>
Restarts:      5
Waits for:     podworker.sandbox for 60s
               podworker.again in 60m
Last failure:  2m ago, at a message *podworker.started
  index out of range
    a.go:1
    b.go:2
`
	if d := cmp.Diff(want, out.String()); d != "" {
		t.Error(d)
	}
}
