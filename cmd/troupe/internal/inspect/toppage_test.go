package inspect

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/durationpb"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/troupe-sh/troupe/api/forecast"
	"github.com/troupe-sh/troupe/messages"
)

func amounts(cpu, memory string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse(memory)}
}

// twoNodeSample returns the data for one refresh of "troupe top". n2 is unreachable and has no metrics. The forecast is
// for n1's memory, and actors are the agent's components, each with a mailbox of waiting messages.
func twoNodeSample() topSample {
	pod := func(name, cpu, memory string) v1beta1.PodMetrics {
		return v1beta1.PodMetrics{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}, Containers: []v1beta1.ContainerMetrics{{Usage: amounts(cpu, memory)}},
		}
	}
	node := func(name string, ready corev1.ConditionStatus) *corev1.Node {
		return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{
			Capacity: amounts("4", "8Gi"), Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}},
		}}
	}
	at := time.Unix(1700000000, 0)
	return topSample{
		at: at, nodes: []*corev1.Node{node("n1", corev1.ConditionTrue), node("n2", corev1.ConditionUnknown)},
		nodeUsage: map[string]corev1.ResourceList{"n1": amounts("1", "6Gi")},
		forecasts: map[string]forecast.Filling{"n1": {In: 40 * time.Minute, Grew: 1 << 30, Over: 15 * time.Minute, Left: 2 << 30}},
		pods:      []v1beta1.PodMetrics{pod("idle", "1m", "10Mi"), pod("fat", "20m", "500Mi"), pod("busy", "700m", "10Mi")},
		actors: []*messages.Actor{
			{Node: "n1", Path: "control/registry", State: "Running", Slowest: durationpb.New(time.Second), SlowestMessage: "command.Commit"},
			{Node: "n1", Path: "node/images", State: "Running", Mailbox: 4, Oldest: durationpb.New(3 * time.Second)},
		},
		events: []*corev1.Event{{
			InvolvedObject: corev1.ObjectReference{Kind: "Pod", Name: "busy"}, Reason: "BackOff", Message: "again\x1b[2J\nand again", LastTimestamp: metav1.NewTime(at.Add(-time.Minute)),
		}},
	}
}

// A width and height of 0 mean that there is no terminal, so nothing is cropped. The Event's control characters must be
// escaped, and its lines joined. Pods are sorted by CPU, and actors by their current delay.
func TestTopRendering(t *testing.T) {
	l := twoNodeSample()
	want := `2 nodes, 3 pods measured, ` + l.at.Format(time.TimeOnly) + `

MACHINE   STATE      CPU         CPU%   MEMORY      MEMORY%   MEMORY IS FULL
n1        Ready      1000m       25%    6.0 GiB     75%       in about 40 min: grew by 1.0 GiB in 15 min, 2.0 GiB left
n2        NotReady   <unknown>          <unknown>             not soon

POD         CPU    MEMORY
shop/busy   700m   10 MiB
shop/fat    20m    500 MiB
shop/idle   1m     10 MiB

ACTOR                 STATE     MAILBOX   OLDEST   RESTARTS   SLOWEST
n1:node/images        Running   4         3s       0          <none>
n1:control/registry   Running   0         0s       0          1s command.Commit

WARNED    OBJECT     WHY
60s ago   pod/busy   BackOff: again\x1b[2J and again`
	if d := cmp.Diff(want, strings.Join((&topPage{}).draw(l, 0, 0), "\n")); d != "" {
		t.Error(d)
	}
}

// In "troupe top", m sorts by memory, x does nothing, / edits the filter (\x7f is Backspace) and q quits. The numbers
// for draw are the terminal's width and height.
func TestKeysOfTop(t *testing.T) {
	p := &topPage{}
	shown := func() string { return strings.Join(p.draw(twoNodeSample(), 100, 20), "\n") }
	if text := shown(); strings.Index(text, "busy") > strings.Index(text, "fat") || !strings.Contains(text, "q quit") {
		t.Errorf("want the pods sorted by CPU, and the key help: %s", text)
	}
	for _, key := range []byte("mx") {
		if p.handleKey(key) {
			t.Errorf("the key %c quits", key)
		}
	}
	if text := shown(); strings.Index(text, "shop/fat") > strings.Index(text, "shop/busy") {
		t.Errorf("want the pods sorted by memory: %s", text)
	}
	for _, key := range []byte("/fqt\x7f\r") { // q does not quit while the filter is being edited
		if p.handleKey(key) {
			t.Errorf("the key %q quits", key)
		}
	}
	if p.filter != "fq" || p.typing {
		t.Errorf("filter %q, want fq with editing finished", p.filter)
	}
	p.filter = "shop/fat"
	if text := shown(); strings.Contains(text, "shop/idle") || !strings.Contains(text, "shop/fat") {
		t.Errorf("want only the pod shop/fat: %s", text)
	}
	p.refreshErr = errors.New("no agent\nanswers")
	for _, line := range p.draw(twoNodeSample(), 30, 12) {
		if line = strings.NewReplacer(bold, "", boldOff, "").Replace(line); len([]rune(line)) > 30 {
			t.Errorf("too wide: %q", line)
		}
	}
	if lines := p.draw(twoNodeSample(), 30, 12); len(lines) > 12 || lines[0] != "Refresh failed: no agent answ…" {
		t.Errorf("%d lines: %q; want at most 12, starting with the error", len(lines), lines)
	}
	if !p.handleKey('q') || !p.handleKey(keyCtrlC) {
		t.Error("q or Ctrl-C does not quit")
	}
}
