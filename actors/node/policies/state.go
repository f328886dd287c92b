package policies

import (
	"cmp"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/policyset"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// state decides which rules the kernel needs. Its methods read no clock and do no I/O. A link is a pod's network interface.
// Links that a CNI plugin has created are inspected, because their traffic can bypass the filter.
type state struct {
	plans         []*policyset.Plan // they compute the desired rules; by IP family
	links         links             // nil on the built-in network
	bridgedOnly   bool              // routed links get no rules; see [Config.mayRewriteSources]
	podsListed    bool              // the plans know the pods that were here before this actor
	applied       rules             // what the kernel has
	kernelUnknown bool              // another program, or an earlier actor, may have changed the kernel's rules

	pods             map[types.UID]localPod
	exemptNamespaces []string // see [policyset.ExemptAnnotation]
}

// rules are all that the kernel holds. The zero value is for the built-in network without policies or exemptions.
type rules struct {
	tables [2]*policyset.Rules // by family
	links  []policyset.Link
	exempt []string // see [state.exemptPods]
}

func (r rules) equal(o rules) bool {
	return r.tables == o.tables && slices.Equal(r.links, o.links) && slices.Equal(r.exempt, o.exempt)
}

// ruleChange is one write to the kernel.
type ruleChange struct {
	current, desired rules
	replace          bool // the kernel's current rules are unknown
}

func newState(scopes []policyset.Scope, cni bool) *state {
	s := &state{kernelUnknown: true, pods: map[types.UID]localPod{}}
	for _, scope := range scopes {
		plan := policyset.NewPlan()
		plan.Scope = scope
		s.plans = append(s.plans, plan)
	}
	if cni {
		s.links = links{}
	}
	return s
}

// anyPolicy and selected use the IPv4 plan, because every pod has an IPv4 address.
func (s *state) anyPolicy() bool             { return s.plans[clusternet.IPv4].Any() }
func (s *state) selected(uid types.UID) bool { return s.plans[clusternet.IPv4].Selected(uid) }

func (s *state) reset() {
	s.exemptNamespaces = nil
	for _, plan := range s.plans {
		plan.Reset()
	}
}

func (s *state) observe(key api.Key, o api.Object) {
	if key == policyset.ExemptHolder {
		s.exemptNamespaces = policyset.ExemptNamespaces(o)
	}
	for _, plan := range s.plans {
		plan.See(key, o)
	}
}

// addPod registers a local pod and its addresses. A pod without an address of its own is ignored.
func (s *state) addPod(p *corev1.Pod, ipv4, ipv6 netip.Addr) {
	if !ipv4.IsValid() {
		return
	}
	var addrs [2]netip.Addr
	for f, plan := range s.plans {
		addrs[f] = plan.Address(ipv4, ipv6)
		plan.Arrive(p, addrs[f])
	}
	s.pods[p.UID] = localPod{p.Namespace, ipv4}
	s.links.add(p.UID, addrs, ipv6)
}

func (s *state) release(uid types.UID) {
	for _, plan := range s.plans {
		plan.Depart(uid)
	}
	delete(s.pods, uid)
	delete(s.links, uid)
}

func (s *state) isolate(m pod.Isolate) {
	s.addPod(m.Pod, m.Addr, m.Addr6)
	if slices.Contains(s.exemptNamespaces, m.Pod.Namespace) {
		s.kernelUnknown = true // a re-created interface has lost its exemption
	}
}

func (s *state) desiredRules() (r rules) {
	for f, plan := range s.plans {
		r.tables[f] = plan.Rules()
	}
	r.exempt = s.exemptPods(r.tables[clusternet.IPv4])
	r.links = s.links.bindings(r.tables[clusternet.IPv4], r.exempt)
	if s.bridgedOnly {
		r.links = slices.DeleteFunc(r.links, func(l policyset.Link) bool { return !l.Bridged })
	}
	return r
}

// dependsOnPods reports whether a new pod can change the desired rules.
func (s *state) dependsOnPods() bool {
	return s.anyPolicy() || s.links != nil || len(s.exemptNamespaces) > 0
}

// takeChange returns the write that the kernel needs, if any.
func (s *state) takeChange() (change ruleChange, needed bool) {
	desired := s.desiredRules()
	if s.kernelUnknown {
		s.kernelUnknown = false
		return ruleChange{desired: desired, replace: true}, true
	}
	return ruleChange{current: s.applied, desired: desired}, !s.applied.equal(desired)
}

// adopt registers the pods that had a sandbox before this actor started.
func (s *state) adopt(sandboxes []container.Sandbox, pods []*corev1.Pod) {
	s.podsListed = true
	for _, box := range sandboxes {
		if i := slices.IndexFunc(pods, func(p *corev1.Pod) bool { return p.UID == types.UID(box.ID) }); i >= 0 {
			s.addPod(pods[i], box.Addr, box.Addr6)
		}
	}
}

// recheck has the links inspected again if that matters, because the host's settings can change.
func (s *state) recheck() {
	if problem, _ := s.problem(); s.anyPolicy() || problem != "" {
		s.links.markDue()
	}
}

// problem returns why policies cannot be enforced for a pod, and whether a policy selects that pod.
func (s *state) problem() (text string, selected bool) { return s.links.problem(s.selected) }

// result returns the reply to a request after a sync that ended with err. A failure blocks only pods that a policy selects.
func (s *state) result(request pod.Isolate, err error) pod.Isolated {
	result := pod.Isolated{Addr: request.Addr, Addr6: request.Addr6}
	if s.selected(request.Pod.UID) {
		result.Err = cmp.Or(err, s.links[request.Pod.UID].err)
	}
	return result
}
