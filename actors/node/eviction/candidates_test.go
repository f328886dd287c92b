package eviction

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// The capacity is 10,000 and the threshold 1,000. Pod "a" has the lower priority.
func TestOnlyTheCauseOfThePressureIsEvicted(t *testing.T) {
	type usage struct{ others, a, b int64 } // others are volumes or host processes
	for name, test := range map[string]struct {
		steps        []usage
		bTerminating bool
		want         types.UID
	}{
		"others keep growing":           {steps: []usage{{7000, 300, 1800}, {7400, 310, 1800}, {7880, 320, 1800}}},
		"others stay large":             {steps: []usage{{7000, 300, 1800}, {7000, 350, 1800}}},
		"others grow faster than a pod": {steps: []usage{{7000, 300, 1800}, {7600, 300, 2100}}},
		"a pod grows beside them":       {steps: []usage{{7000, 1800, 300}, {7000, 1810, 600}}, want: "b"},
		"a pod grew between pressures":  {steps: []usage{{7000, 1800, 300}, {5000, 1800, 900}, {6400, 1800, 900}}},
		"a tiny pod beside the holder":  {steps: []usage{{1000, 15, 8000}}, want: "b"},
		"the holder is terminating":     {steps: []usage{{100, 1000, 8000}}, bTerminating: true},
	} {
		pods := []*corev1.Pod{
			{ObjectMeta: metav1.ObjectMeta{UID: "a"}},
			{ObjectMeta: metav1.ObjectMeta{UID: "b"}, Spec: corev1.PodSpec{Priority: new(int32(1))}},
		}
		if test.bTerminating {
			pods[1].DeletionTimestamp = &metav1.Time{}
		}
		for _, m := range []measured{{resource: memory}, {resource: processes}, {resource: disk}, {resource: inodes}, {resource: disk, volumesUnknown: true}} {
			s := newState()
			var got types.UID
			for i, step := range test.steps {
				s.supplies[m.resource].record(10_000, 10_000-step.others-step.a-step.b, 1000)
				m.allPods = true
				m.used = map[types.UID]podUsage{"a": {total: step.a}, "b": {total: step.b}}
				if isOnDisk(m.resource) && !m.volumesUnknown {
					m.volumes = step.others
				}
				for _, victim := range s.selectVictims(m, pods, time.Unix(int64(60*i), 0)) {
					got += victim.UID
				}
			}
			if got != test.want {
				t.Errorf("%s, for %s: evicted %q, want %q", name, m.resource, got, test.want)
			}
		}
	}
}
