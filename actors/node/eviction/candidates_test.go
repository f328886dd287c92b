package eviction

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// The capacity is 10,000 and the threshold 1,000. Pod "a" has the lower priority.
func TestOnlyTheCauseOfThePressureIsEvicted(t *testing.T) {
	type usage struct{ others, a, b int64 } // others are volumes or host processes
	const failed = 3001                     // a usage of pod "b" that cannot be measured
	onDisk := []corev1.ResourceName{disk, inodes}
	inMemory := []corev1.ResourceName{memory, processes}
	all := slices.Concat(onDisk, inMemory)
	for name, test := range map[string]struct {
		resources               []corev1.ResourceName
		steps                   []usage
		bTerminating, bCritical bool
		want                    types.UID
	}{
		"a small volume grows slowly":       {resources: onDisk, steps: []usage{{800, 4000, 4000}, {950, 4000, 4000}, {1010, 4000, 4010}, {1200, 4000, 4010}}},
		"a volume fills the disk and stops": {resources: onDisk, steps: []usage{{100, 300, 7000}, {2700, 300, 7000}, {2700, 300, 7000}}},
		"a volume grows faster than a pod":  {resources: onDisk, steps: []usage{{7000, 300, 1800}, {7600, 300, 2100}}},
		"a volume grows after a pod":        {resources: onDisk, steps: []usage{{5000, 0, 0}, {5000, 0, 3500}, {5600, 0, 3500}}},
		"a volume crosses just after a pod": {resources: onDisk, steps: []usage{{7000, 0, 0}, {7000, 0, 1800}, {7210, 0, 1800}}},
		"a small pod crosses the threshold": {resources: onDisk, steps: []usage{{8750, 0, 0}, {8750, 300, 0}}},
		"a pod fills the disk and stops":    {resources: onDisk, steps: []usage{{6000, 2500, 0}, {6000, 2500, 1500}}, want: "b"},
		"a pod grows slowly":                {resources: onDisk, steps: []usage{{7000, 0, 1650}, {7000, 0, 1800}, {7000, 0, 1950}, {7000, 0, 2010}}, want: "b"},
		"a pod grows after a volume":        {resources: onDisk, steps: []usage{{0, 1800, 300}, {7000, 1800, 300}, {7000, 1810, 600}}, want: "b"},
		"a pod takes the last space":        {resources: onDisk, steps: []usage{{2000, 0, 6500}, {3300, 0, 6500}, {3300, 0, 6700}}, want: "b"},
		"a measurement fails":               {resources: onDisk, steps: []usage{{5000, 0, 3000}, {5500, 0, failed}, {6200, 0, 3000}}},
		"a filler's measurement fails":      {resources: onDisk, steps: []usage{{6100, 0, 0}, {6100, 0, 2500}, {6100, 0, failed}, {6100, 0, 3002}}, want: "b"},
		"the first measurement fails":       {resources: onDisk, steps: []usage{{5500, 0, failed}, {6200, 0, 3000}}},
		"a critical pod fills the disk":     {resources: onDisk, steps: []usage{{6000, 1000, 0}, {6000, 1000, 2100}}, bCritical: true, want: "b"},
		"a critical pod grows":              {resources: inMemory, steps: []usage{{6000, 1000, 0}, {6000, 1000, 2100}}, bCritical: true, want: "a"},
		"a small pod beside the holder":     {resources: all, steps: []usage{{700, 400, 8000}}, want: "b"},
		"the holder is terminating":         {resources: all, steps: []usage{{100, 1000, 8000}}, bTerminating: true},
		"an idle holder on a busy host":     {resources: inMemory, steps: []usage{{7000, 100, 2000}}, want: "b"},
		"a leak beside a far larger pod":    {resources: inMemory, steps: []usage{{400, 700, 8000}}, want: "a"},
		"the host holds nearly everything":  {resources: all, steps: []usage{{9400, 50, 100}}},
	} {
		pods := []*corev1.Pod{
			{ObjectMeta: metav1.ObjectMeta{UID: "a"}},
			{ObjectMeta: metav1.ObjectMeta{UID: "b"}, Spec: corev1.PodSpec{Priority: new(int32(1))}},
		}
		if test.bTerminating {
			pods[1].DeletionTimestamp = &metav1.Time{}
		}
		if test.bCritical {
			pods[1].Spec.Priority = new(int32(systemPriority))
		}
		for _, what := range test.resources {
			m := measured{resource: what, allPods: true}
			s := newState()
			var got types.UID
			for i, step := range test.steps {
				s.supplies[m.resource].record(10_000, 10_000-step.others-step.a-step.b, 1000)
				m.used = map[types.UID]podUsage{"a": {total: step.a}, "b": {total: step.b}}
				if step.b == failed {
					m.used["b"] = podUsage{incomplete: true}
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
