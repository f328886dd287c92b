package scheduler

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/fit"
)

// machine is a node and what is taken of it.
type machine struct {
	name     string
	number   int          // in the order in which they were heard of
	node     *corev1.Node // nil: there is none
	used     fit.Used[api.Key]
	tenants  map[api.Key]*tenant
	attached map[string]string // volumes, by their attachments

	// What every pod asks of every machine, so that no map is read for it.
	all, free basics
	nominal   nominal // of its tenants
	open      bool    // it has no taint, and is not cordoned
}

// basics are amounts of basicNames.
type basics [3]int64

var basicNames = [...]corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourcePods}

// basicsOf are those of a demand, and whether it has no others.
func basicsOf(d fit.Demand) (b basics, only bool) {
	others := len(d.Requests)
	for i, name := range basicNames {
		if n, asked := d.Requests[name]; asked {
			b[i], others = n, others-1
		}
	}
	return b, others == 0
}

func (b basics) cover(need basics) bool { return need[0] <= b[0] && need[1] <= b[1] && need[2] <= b[2] }

func (s *state) machine(name string) *machine {
	m := s.machines[name]
	if m == nil {
		m = &machine{name: name, number: len(s.sorted), used: fit.New[api.Key](), tenants: map[api.Key]*tenant{}}
		s.machines[name] = m
		i, _ := slices.BinarySearchFunc(s.sorted, name, func(m *machine, name string) int { return cmp.Compare(m.name, name) })
		s.sorted = slices.Insert(s.sorted, i, m)
	}
	return m
}

// sum is called when its node, or what is used of it, has changed.
func (m *machine) sum() {
	if m.node == nil {
		return
	}
	m.open = !m.node.Spec.Unschedulable && len(m.node.Spec.Taints) == 0
	for i, name := range basicNames {
		m.all[i] = fit.Amount(name, m.node.Status.Allocatable[name])
		m.free[i] = m.all[i] - m.used.Taken[name]
	}
}
