package policies

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/netproxy/policyset"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The pause after a failure doubles between these.
const (
	retryMin = 100 * time.Millisecond
	retryMax = 10 * time.Second
)

// state is the actor's state machine. Its methods read no clock and do no I/O. A link is a pod's network interface.
// Links that a CNI plugin has created are inspected, because their traffic can bypass the filter.
type state struct {
	plans         []*policyset.Plan // they compute the desired rules; by IP family
	links         links             // nil on the built-in network
	bridgedOnly   bool              // routed links get no rules; see [Config.mayRewriteSources]
	podsListed    bool              // the plans know the pods that were here before this actor
	applied       rules             // what the kernel has
	kernelUnknown bool              // another program, or an earlier actor, may have changed the kernel's rules
	busy          bool              // a call to the runtime or the kernel, or a backoff, is in progress
	failures      int               // consecutive
	waiting       []isolateRequest  // for the next write
	writing       []isolateRequest  // for the current write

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

// isolateRequest is a pod worker's request to enforce its pod's NetworkPolicies before any container starts.
type isolateRequest struct {
	who *actor.PID
	pod.Isolate
}

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	listSandboxes struct{}
	inspect       struct{ pods []inspection }
	write         struct {
		current, desired rules
		replace          bool // the kernel's current rules are unknown
	}
	reply struct {
		who    *actor.PID
		result pod.Isolated
	}
	retryLater struct {
		delay time.Duration
		err   error
		first bool // the first of consecutive failures, which is logged
	}
)

func (listSandboxes) effect() {}
func (inspect) effect()       {}
func (write) effect()         {}
func (reply) effect()         {}
func (retryLater) effect()    {}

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

func (s *state) isolate(m pod.Isolate, who *actor.PID) {
	s.addPod(m.Pod, m.Addr, m.Addr6)
	if slices.Contains(s.exemptNamespaces, m.Pod.Namespace) {
		s.kernelUnknown = true // a re-created interface has lost its exemption
	}
	s.waiting = append(s.waiting, isolateRequest{who, m})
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

// next returns the step that brings the kernel closer to the plans.
func (s *state) next() (todo []effect) {
	// Without a policy, a failure blocks no pod, so no pod waits for the retry.
	if !s.dependsOnPods() || !s.anyPolicy() && s.failures > 0 {
		todo = s.replyAll(&s.waiting, nil)
	}
	if s.busy {
		return todo
	}
	if s.dependsOnPods() && !s.podsListed {
		s.busy = true
		return append(todo, listSandboxes{})
	}
	if due := s.links.takeDue(); len(due) > 0 {
		s.busy = true
		return append(todo, inspect{due})
	}
	w := write{current: s.applied, desired: s.desiredRules(), replace: s.kernelUnknown}
	if w.replace {
		w.current = rules{}
	} else if w.current.equal(w.desired) {
		return append(todo, s.replyAll(&s.waiting, nil)...)
	}
	s.busy = true
	s.kernelUnknown = false
	s.writing, s.waiting = s.waiting, nil
	return append(todo, w)
}

// listed registers the pods that had a sandbox before this actor started.
func (s *state) listed(m listed, pods []*corev1.Pod) []effect {
	if m.err != nil {
		return s.failed(m.err)
	}
	s.busy = false
	s.podsListed = true
	for _, box := range m.sandboxes {
		if i := slices.IndexFunc(pods, func(p *corev1.Pod) bool { return p.UID == types.UID(box.ID) }); i >= 0 {
			s.addPod(pods[i], box.Addr, box.Addr6)
		}
	}
	for _, q := range s.waiting { // they can be newer than the list
		s.addPod(q.Pod, q.Addr, q.Addr6)
	}
	return nil
}

func (s *state) inspected(m inspected) {
	s.busy = false
	s.links.record(m.pods)
}

// recheck has the links inspected again if that matters, because the host's settings can change.
func (s *state) recheck() {
	if problem, _ := s.problem(); s.anyPolicy() || problem != "" {
		s.links.markDue()
	}
}

// problem returns why policies cannot be enforced for a pod, and whether a policy selects that pod.
func (s *state) problem() (text string, selected bool) { return s.links.problem(s.selected) }

func (s *state) written(m written) []effect {
	if m.err != nil {
		s.kernelUnknown = true
		return s.failed(m.err)
	}
	s.applied = m.rules
	s.busy = false
	s.failures = 0
	return s.replyAll(&s.writing, nil)
}

// failed replies to all requests and starts the backoff. s.busy stays set until the actor's retry timer fires.
func (s *state) failed(err error) []effect {
	s.failures++
	retry := retryLater{delay: backoff.Delay(s.failures, retryMin, retryMax), err: err, first: s.failures == 1}
	return slices.Concat(s.replyAll(&s.writing, err), s.replyAll(&s.waiting, err), []effect{retry})
}

// replyAll replies to the requests and empties the list. A failure blocks only pods that a policy selects.
func (s *state) replyAll(all *[]isolateRequest, err error) (todo []effect) {
	for _, q := range *all {
		result := pod.Isolated{Addr: q.Addr, Addr6: q.Addr6}
		if s.selected(q.Pod.UID) {
			result.Err = cmp.Or(err, s.links[q.Pod.UID].err)
		}
		todo = append(todo, reply{q.who, result})
	}
	*all = nil
	return todo
}
