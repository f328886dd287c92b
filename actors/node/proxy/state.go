package proxy

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// The resources that rules come from.
const (
	services       = "services"
	nodes          = "nodes" // for this node's zone, and every node's reserved endpoints
	endpointSlices = "endpointslices.discovery.k8s.io"
)

// loadWait is how long the first tables wait for Services that do not respond.
const loadWait = 5 * time.Second

// state is the proxy's state machine. Its methods read no clock and do no I/O; they return effects to execute.
type state struct {
	node          string
	zone          string
	withdrawDelay time.Duration
	tables        []*table                // by family
	services      map[string]*service     // by namespace/name; a deleted Service stays until its actor stops
	owners        map[api.Key]string      // the Service of each EndpointSlice
	pending       map[string]bool         // Services whose rules are being computed
	awaitingAll   bool                    // the first write still waits for pending Services
	number        uint64                  // of the last Work
	reserved      map[string]api.Reserved // by node; replaced, never modified, because children read it
	reserves      map[string]string       // the annotations that reserved was read from

	ingressClaim ingressnet.Claim
	ingressNodes map[string]ingressnet.Node // all nodes; replaced, never modified

	withdrawals map[types.UID][]*actor.PID // the actors that wait until no rule leads to a pod
}

// service tracks a Service and its actor.
type service struct {
	object *corev1.Service // nil: gone
	slices map[string]*discoveryv1.EndpointSlice
	actor  bool // the actor has been spawned
	ready  bool // the actor has sent Hello
	number uint64
	check  ruleset.HealthCheck // as currently served

	last      netproxy.Computed // the actor's last result
	suspended bool              // the actor has exceeded its restart limit
}

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	spawn struct{ name string }
	end   struct{ name string }
	tell  struct {
		name string
		work netproxy.Work
	}
	check struct {
		name string
		is   ruleset.HealthCheck
	}
	read  struct{ family clusternet.Family }
	write struct {
		family clusternet.Family
		change ruleset.Change
	}
	answer struct {
		who *actor.PID
		uid types.UID
	}
	note struct {
		text, service string
		err           error
	}
	repaired struct {
		family           clusternet.Family
		chains, elements int
	}
	wait struct {
		delay   time.Duration
		message any
	}
)

func (spawn) effect()    {}
func (end) effect()      {}
func (tell) effect()     {}
func (check) effect()    {}
func (read) effect()     {}
func (write) effect()    {}
func (answer) effect()   {}
func (note) effect()     {}
func (repaired) effect() {}
func (wait) effect()     {}

// newState takes one Env for each family, IPv4 first.
func newState(envs []ruleset.Env, others time.Duration) *state {
	s := &state{
		node: envs[0].Node, withdrawDelay: others, services: map[string]*service{}, owners: map[api.Key]string{}, pending: map[string]bool{},
		reserves: map[string]string{}, ingressNodes: map[string]ingressnet.Node{}, awaitingAll: true, withdrawals: map[types.UID][]*actor.PID{},
	}
	for _, env := range envs {
		s.tables = append(s.tables, newTable(env))
	}
	return s
}

// counting maps the chains that count the connections of Services in one table to their Services.
func (s *state) counting(f clusternet.Family, names []string) map[string]string {
	of := map[string]string{}
	if plan := s.tables[f].plan; plan != nil {
		for _, name := range names {
			for _, chain := range plan.Counting(name) {
				of[chain] = name
			}
		}
	}
	return of
}

func (s *state) begin() (todo []effect) {
	for _, t := range s.tables {
		todo = append(todo, read{t.env.Family})
	}
	return append(todo, wait{loadWait, late{}})
}

// actorName is the name of a service's actor.
func actorName(service string) string { return strings.Replace(service, "/", ".", 1) }

// replaceAll applies a full list. Known objects that it omits are treated as deleted.
func (s *state) replaceAll(objects []api.Object) []effect {
	changes := make([]feed.ObjectChange, 0, len(objects))
	there := map[api.Key]bool{}
	for _, o := range objects {
		key := api.KeyOf(o)
		there[key] = true
		changes = append(changes, feed.ObjectChange{Key: key, Object: o})
	}
	for _, name := range slices.Sorted(maps.Keys(s.services)) {
		v := s.services[name]
		namespace, short, _ := strings.Cut(name, "/")
		key := api.Key{Resource: services, Namespace: namespace, Name: short}
		if v.object != nil && !there[key] {
			changes = append(changes, feed.ObjectChange{Key: key})
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(s.owners), api.Key.Compare) {
		if !there[key] {
			changes = append(changes, feed.ObjectChange{Key: key})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.ingressNodes)) {
		if key := (api.Key{Resource: nodes, Name: name}); !there[key] {
			changes = append(changes, feed.ObjectChange{Key: key})
		}
	}
	return append(s.follow(changes), s.proceed()...)
}

// reserve takes over the reserved endpoints of the changed nodes, and marks the services
// that these may concern as touched.
func (s *state) reserve(changes []feed.ObjectChange, touched map[string]bool) {
	var next map[string]api.Reserved
	own := false
	for _, c := range changes {
		if c.Key.Resource != nodes {
			continue
		}
		node, text := &corev1.Node{}, ""
		if n, ok := c.Object.(*corev1.Node); ok {
			node, text = n, n.Annotations[api.ReservedAnnotation]
		}
		if text == s.reserves[c.Key.Name] {
			continue
		}
		if next == nil {
			next = map[string]api.Reserved{}
			maps.Copy(next, s.reserved)
		}
		next[c.Key.Name], s.reserves[c.Key.Name] = api.ReservedOf(node), text
		if text == "" {
			delete(next, c.Key.Name)
			delete(s.reserves, c.Key.Name)
		}
		own = own || c.Key.Name == s.node
	}
	if next == nil {
		return
	}
	s.reserved = next
	for name, v := range s.services {
		if v.object != nil && (len(v.object.Spec.ExternalIPs) > 0 || own && v.object.Spec.Type != corev1.ServiceTypeClusterIP) {
			touched[name] = true
		}
	}
}

// follow applies changes in order, and recomputes the affected Services.
func (s *state) follow(changes []feed.ObjectChange) []effect {
	touched := map[string]bool{}
	s.reserve(changes, touched)
	s.followIngress(changes, touched)
	for _, c := range changes {
		if c.Key.Resource == nodes {
			if c.Key.Name == s.node && c.Object != nil && c.Object.GetLabels()[corev1.LabelTopologyZone] != s.zone {
				s.zone = c.Object.GetLabels()[corev1.LabelTopologyZone]
				for name := range s.services {
					touched[name] = true
				}
			}
			continue
		}
		if c.Key.Resource == services {
			name := c.Key.Namespace + "/" + c.Key.Name
			s.service(name).object, _ = c.Object.(*corev1.Service)
			touched[name] = true
			continue
		}
		before := s.owners[c.Key]
		slice, _ := c.Object.(*discoveryv1.EndpointSlice)
		after := ""
		if slice != nil && slice.Labels[discoveryv1.LabelServiceName] != "" {
			after = c.Key.Namespace + "/" + slice.Labels[discoveryv1.LabelServiceName]
		}
		if before != "" && before != after {
			delete(s.services[before].slices, c.Key.Name)
			delete(s.owners, c.Key)
		}
		if after != "" {
			s.service(after).slices[c.Key.Name] = slice
			s.owners[c.Key] = after
		}
		touched[before], touched[after] = true, true
	}
	delete(touched, "")
	var todo []effect
	for _, name := range slices.Sorted(maps.Keys(touched)) {
		todo = append(todo, s.recompute(name)...)
	}
	return append(todo, s.proceed()...)
}

func (s *state) service(name string) *service {
	v := s.services[name]
	if v == nil {
		v = &service{slices: map[string]*discoveryv1.EndpointSlice{}}
		s.services[name] = v
	}
	return v
}

// recompute requests a Service's rules from its actor, or removes those of a deleted Service.
func (s *state) recompute(name string) []effect {
	v := s.services[name]
	if v.object == nil {
		s.number++
		v.number = s.number // invalidates a pending result
		todo := append(s.take(name, netproxy.Computed{}), s.setHealthCheck(name, ruleset.HealthCheck{})...)
		if v.actor {
			return append(todo, end{name})
		}
		s.forget(name)
		return todo
	}
	s.pending[name] = true
	if !v.actor {
		v.actor = true
		return []effect{spawn{name}}
	}
	if v.suspended {
		return s.pruneRules(name)
	}
	return s.sendWork(name)
}

// setHealthCheck updates a Service's health check if it has changed.
func (s *state) setHealthCheck(name string, is ruleset.HealthCheck) []effect {
	if s.services[name].check == is {
		return nil
	}
	s.services[name].check = is
	return []effect{check{name, is}}
}

// forget drops an entry that has no Service, EndpointSlice or actor.
func (s *state) forget(name string) {
	if v := s.services[name]; v.object == nil && len(v.slices) == 0 && !v.actor {
		delete(s.services, name)
	}
}

func (s *state) sendWork(name string) []effect {
	v := s.services[name]
	if !v.ready || v.object == nil {
		return nil
	}
	s.number++
	v.number = s.number
	work := netproxy.Work{Number: v.number, Service: v.object, Zone: s.zone, Reserved: s.reserved, IngressClaim: s.ingressClaim, IngressNodes: s.ingressNodes}
	for _, name := range slices.Sorted(maps.Keys(v.slices)) {
		work.Slices = append(work.Slices, v.slices[name])
	}
	return []effect{tell{name, work}}
}

// hello handles the start or restart of a Service's actor.
func (s *state) hello(name string) []effect {
	v := s.services[name]
	if v == nil || !v.actor {
		return nil
	}
	v.ready, v.suspended = true, false
	return s.sendWork(name)
}

// actorStopped handles the stop of a Service's actor. The Service may have been re-created meanwhile.
func (s *state) actorStopped(name string) []effect {
	v := s.services[name]
	if v == nil {
		return nil
	}
	v.actor, v.ready, v.suspended = false, false, false
	if v.object != nil {
		v.actor = true
		return []effect{spawn{name}}
	}
	s.forget(name)
	return nil
}

// computed applies a Service's rules, unless they are outdated.
func (s *state) computed(name string, m netproxy.Computed) []effect {
	v := s.services[name]
	if v == nil || v.object == nil || m.Number != v.number {
		return nil
	}
	return slices.Concat(s.take(name, m), s.setHealthCheck(name, healthCheck(m)), s.proceed())
}

// healthCheck returns the one health check of a Service, which is served in all families.
func healthCheck(m netproxy.Computed) ruleset.HealthCheck {
	four, six := m.Rules.Check, m.Rules6.Check
	return ruleset.HealthCheck{Port: max(four.Port, six.Port), Local: max(four.Local, six.Local)}
}

// take records the up-to-date rules of a Service.
func (s *state) take(name string, m netproxy.Computed) []effect {
	delete(s.pending, name)
	s.services[name].last = m
	return s.setRules(name, m)
}

// setRules puts a Service's rules into the plans.
func (s *state) setRules(name string, m netproxy.Computed) (todo []effect) {
	for _, t := range s.tables {
		todo = append(todo, t.take(name, clusternet.Select(t.env.Family, m.Rules, m.Rules6))...)
	}
	return todo
}

// proceed writes the pending changes, and releases the pods for which no table has any.
func (s *state) proceed() (todo []effect) {
	anySynced := false
	for _, t := range s.tables {
		more, synced := t.proceed(!s.awaitingAll || len(s.pending) == 0)
		todo, anySynced = append(todo, more...), anySynced || synced
	}
	if anySynced {
		todo = append(todo, s.release(s.withdrawDelay)...)
	}
	return todo
}

// late stops waiting for the Services that have not responded, so that the others get their rules.
func (s *state) late() []effect {
	s.awaitingAll = false
	return s.proceed()
}

// seen handles the result of reading a table.
func (s *state) seen(m seen) []effect {
	return slices.Concat(s.tables[m.family].seen(m.rules, m.err), s.release(s.withdrawDelay), s.proceed())
}

// changed handles the result of writing a table.
func (s *state) changed(m changed) []effect {
	return slices.Concat(s.tables[m.family].changed(m.err), s.release(s.withdrawDelay), s.proceed())
}

// withdraw replies once no rule routes to the pod, except as a terminating endpoint.
func (s *state) withdraw(uid types.UID, who *actor.PID) []effect {
	if who == nil {
		return nil
	}
	if s.tables[0].env.OtherProxy {
		return []effect{answer{who, uid}}
	}
	s.withdrawals[uid] = append(s.withdrawals[uid], who)
	return s.release(0)
}

// release replies, after a delay, to the withdrawals of pods to which no rule routes.
func (s *state) release(after time.Duration) (todo []effect) {
	for _, uid := range slices.Sorted(maps.Keys(s.withdrawals)) {
		if slices.ContainsFunc(s.tables, func(t *table) bool { return t.delays(uid) }) || s.inPendingRules(uid) {
			continue
		}
		for _, who := range s.withdrawals[uid] {
			todo = append(todo, answer{who, uid})
		}
		delete(s.withdrawals, uid)
	}
	if len(todo) > 0 && after > 0 {
		return []effect{wait{after, settled{todo}}}
	}
	return todo
}

// inPendingRules reports whether a rule that is being computed may route to a pod.
func (s *state) inPendingRules(uid types.UID) bool {
	for name := range s.pending {
		for _, slice := range s.services[name].slices {
			for _, e := range slice.Endpoints {
				active := e.Conditions.Terminating == nil || !*e.Conditions.Terminating
				if e.TargetRef != nil && e.TargetRef.UID == uid && active {
					return true
				}
			}
		}
	}
	return false
}
