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
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// This file tracks Services and EndpointSlices, as kube-proxy does. It sends each changed Service to its child
// actor in a netproxy.Work, and passes the computed rules to the nftables table of each IP family.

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
	node                string
	zone                string
	sites               mesh.Sites
	withdrawDelay       time.Duration
	tables              []*table                // by family
	services            map[string]*service     // by namespace/name; a deleted Service stays until its actor stops
	owners              map[api.Key]string      // the Service of each EndpointSlice
	pending             map[string]bool         // Services whose rules are being computed
	awaitingAll         bool                    // the first write still waits for pending Services
	lastWorkNumber      uint64                  // of the last Work
	reserved            map[string]api.Reserved // by node; replaced, never modified, because children read it
	reservedAnnotations map[string]string       // the annotations that reserved was read from

	warnedOfDNSPort bool // the log already says that a plugin's policies see port 7453

	ingressClaim ingressnet.Claim           // the ports that the ingress reserves
	ingressNodes map[string]ingressnet.Node // all nodes; replaced, never modified

	withdrawals map[types.UID][]*actor.PID // the actors that wait until no rule leads to a pod
}

// service tracks a Service and its actor.
type service struct {
	object     *corev1.Service // nil: gone
	slices     map[string]*discoveryv1.EndpointSlice
	spawned    bool                // the actor has been spawned
	ready      bool                // the actor has sent Hello
	workNumber uint64              // results with another number are outdated
	check      ruleset.HealthCheck // as currently served

	last      netproxy.Computed // the actor's last result
	suspended bool              // the actor has exceeded its restart limit
}

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	spawn        struct{ name string }
	stopChild    struct{ name string }
	requestRules struct {
		name string
		work netproxy.Work
	}
	serveHealthCheck struct {
		name   string
		config ruleset.HealthCheck
	}
	read  struct{ family clusternet.Family }
	write struct {
		family clusternet.Family
		change ruleset.Change
	}
	confirmWithdrawal struct {
		who *actor.PID
		uid types.UID
	}
	logWarning struct {
		text, service string
		err           error
	}
	logDNSPort struct{}
	logRepair  struct {
		family           clusternet.Family
		chains, elements int
	}
	wait struct {
		delay   time.Duration
		message any
	}
)

func (spawn) effect()             {}
func (stopChild) effect()         {}
func (requestRules) effect()      {}
func (serveHealthCheck) effect()  {}
func (read) effect()              {}
func (write) effect()             {}
func (confirmWithdrawal) effect() {}
func (logWarning) effect()        {}
func (logDNSPort) effect()        {}
func (logRepair) effect()         {}
func (wait) effect()              {}

// newState takes one Env for each family, IPv4 first.
func newState(envs []ruleset.Env, withdrawDelay time.Duration) *state {
	s := &state{
		node: envs[0].Node, withdrawDelay: withdrawDelay, services: map[string]*service{}, owners: map[api.Key]string{}, pending: map[string]bool{},
		reservedAnnotations: map[string]string{}, ingressNodes: map[string]ingressnet.Node{}, awaitingAll: true, withdrawals: map[types.UID][]*actor.PID{},
	}
	for _, env := range envs {
		s.tables = append(s.tables, newTable(env))
	}
	return s
}

// counterChains maps the chains that count the connections of Services in one table to their Services.
func (s *state) counterChains(f clusternet.Family, names []string) map[string]string {
	serviceByChain := map[string]string{}
	if plan := s.tables[f].plan; plan != nil {
		for _, name := range names {
			for _, chain := range plan.Counting(name) {
				serviceByChain[chain] = name
			}
		}
	}
	return serviceByChain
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
	present := map[api.Key]bool{}
	for _, o := range objects {
		key := api.KeyOf(o)
		present[key] = true
		changes = append(changes, feed.ObjectChange{Key: key, Object: o})
	}
	for _, name := range slices.Sorted(maps.Keys(s.services)) {
		v := s.services[name]
		namespace, short, _ := strings.Cut(name, "/")
		key := api.Key{Resource: services, Namespace: namespace, Name: short}
		if v.object != nil && !present[key] {
			changes = append(changes, feed.ObjectChange{Key: key})
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(s.owners), api.Key.Compare) {
		if !present[key] {
			changes = append(changes, feed.ObjectChange{Key: key})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.ingressNodes)) {
		if key := (api.Key{Resource: nodes, Name: name}); !present[key] {
			changes = append(changes, feed.ObjectChange{Key: key})
		}
	}
	return append(s.applyChanges(changes), s.flush()...)
}

// trackReserved records the changed nodes' reserved endpoints, which Services must not take over. It adds the
// Services that these may affect to touched.
func (s *state) trackReserved(changes []feed.ObjectChange, touched map[string]bool) {
	var next map[string]api.Reserved
	localChanged := false
	for _, c := range changes {
		if c.Key.Resource != nodes {
			continue
		}
		node, text := &corev1.Node{}, ""
		if n, ok := c.Object.(*corev1.Node); ok {
			node, text = n, n.Annotations[api.ReservedAnnotation]
		}
		if text == s.reservedAnnotations[c.Key.Name] {
			continue
		}
		if next == nil {
			next = map[string]api.Reserved{}
			maps.Copy(next, s.reserved)
		}
		next[c.Key.Name] = api.ReservedOf(node)
		s.reservedAnnotations[c.Key.Name] = text
		if text == "" {
			delete(next, c.Key.Name)
			delete(s.reservedAnnotations, c.Key.Name)
		}
		localChanged = localChanged || c.Key.Name == s.node
	}
	if next == nil {
		return
	}
	s.reserved = next
	for name, v := range s.services {
		if v.object != nil && (len(v.object.Spec.ExternalIPs) > 0 || localChanged && v.object.Spec.Type != corev1.ServiceTypeClusterIP) {
			touched[name] = true
		}
	}
}

// applyChanges applies changes in order, and recomputes the affected Services.
func (s *state) applyChanges(changes []feed.ObjectChange) []effect {
	touched := map[string]bool{}
	s.trackReserved(changes, touched)
	s.trackIngressPorts(changes, touched)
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
			s.service(name).object, _ = c.Object.(*corev1.Service) // nil if the Service was deleted
			touched[name] = true
			continue
		}
		if c.Key.Resource != endpointSlices {
			continue
		}
		// An EndpointSlice changed. before and after name its Service, or are "" for none.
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
	todo := s.trackDNSPort(changes)
	for _, name := range slices.Sorted(maps.Keys(touched)) {
		todo = append(todo, s.recompute(name)...)
	}
	return append(todo, s.flush()...)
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
	svc := s.services[name]
	if svc.object == nil {
		s.lastWorkNumber++
		svc.workNumber = s.lastWorkNumber // invalidates a pending result
		todo := append(s.recordRules(name, netproxy.Computed{}), s.setHealthCheck(name, ruleset.HealthCheck{})...)
		if svc.spawned {
			return append(todo, stopChild{name})
		}
		s.forget(name)
		return todo
	}
	s.pending[name] = true
	if !svc.spawned {
		svc.spawned = true
		return []effect{spawn{name}}
	}
	if svc.suspended {
		return s.pruneRules(name)
	}
	return s.sendWork(name)
}

// setHealthCheck updates a Service's health check if it has changed.
func (s *state) setHealthCheck(name string, check ruleset.HealthCheck) []effect {
	if s.services[name].check == check {
		return nil
	}
	s.services[name].check = check
	return []effect{serveHealthCheck{name, check}}
}

// forget drops an entry that has no Service, EndpointSlice or actor.
func (s *state) forget(name string) {
	if v := s.services[name]; v.object == nil && len(v.slices) == 0 && !v.spawned {
		delete(s.services, name)
	}
}

func (s *state) sendWork(name string) []effect {
	svc := s.services[name]
	if !svc.ready || svc.object == nil {
		return nil
	}
	s.lastWorkNumber++
	svc.workNumber = s.lastWorkNumber
	work := netproxy.Work{Number: svc.workNumber, Service: svc.object, Zone: s.zone, Sites: s.sites, Reserved: s.reserved, IngressClaim: s.ingressClaim, IngressNodes: s.ingressNodes}
	for _, name := range slices.Sorted(maps.Keys(svc.slices)) {
		work.Slices = append(work.Slices, svc.slices[name])
	}
	return []effect{requestRules{name, work}}
}

// hello handles the start or restart of a Service's actor.
func (s *state) hello(name string) []effect {
	v := s.services[name]
	if v == nil || !v.spawned {
		return nil
	}
	v.ready, v.suspended = true, false
	return s.sendWork(name)
}

// actorStopped handles the stop of a Service's actor. The Service may have been re-created meanwhile.
func (s *state) actorStopped(name string) []effect {
	svc := s.services[name]
	if svc == nil {
		return nil
	}
	svc.spawned = false
	svc.ready = false
	svc.suspended = false
	if svc.object != nil {
		svc.spawned = true
		return []effect{spawn{name}}
	}
	s.forget(name)
	return nil
}

// computed applies a Service's rules, unless they are outdated.
func (s *state) computed(name string, m netproxy.Computed) []effect {
	v := s.services[name]
	if v == nil || v.object == nil || m.Number != v.workNumber {
		return nil
	}
	return slices.Concat(s.recordRules(name, m), s.setHealthCheck(name, healthCheck(m)), s.flush())
}

// healthCheck returns the one health check of a Service, which is served in all families.
func healthCheck(m netproxy.Computed) ruleset.HealthCheck {
	four, six := m.Rules.Check, m.Rules6.Check
	return ruleset.HealthCheck{Port: max(four.Port, six.Port), Local: max(four.Local, six.Local)}
}

// recordRules records the up-to-date rules of a Service.
func (s *state) recordRules(name string, m netproxy.Computed) []effect {
	delete(s.pending, name)
	s.services[name].last = m
	return s.setRules(name, m)
}

// setRules puts a Service's rules into the plans.
func (s *state) setRules(name string, m netproxy.Computed) (todo []effect) {
	for _, t := range s.tables {
		todo = append(todo, t.setService(name, clusternet.Select(t.env.Family, m.Rules, m.Rules6))...)
	}
	return todo
}

// flush writes the pending changes. If a table turns out to be in sync, it confirms the completed withdrawals.
func (s *state) flush() (todo []effect) {
	anySynced := false
	for _, t := range s.tables {
		servicesLoaded := !s.awaitingAll || len(s.pending) == 0
		more, synced := t.flush(servicesLoaded)
		todo = append(todo, more...)
		anySynced = anySynced || synced
	}
	if anySynced {
		todo = append(todo, s.confirmWithdrawals(s.withdrawDelay)...)
	}
	return todo
}

// loadTimedOut stops waiting for the Services that have not responded, so that the others get their rules.
func (s *state) loadTimedOut() []effect {
	s.awaitingAll = false
	return s.flush()
}

// readDone handles the result of reading a table.
func (s *state) readDone(m seen) []effect {
	return slices.Concat(s.tables[m.family].readDone(m.rules, m.err), s.confirmWithdrawals(s.withdrawDelay), s.flush())
}

// writeDone handles the result of writing a table.
func (s *state) writeDone(m changed) []effect {
	return slices.Concat(s.tables[m.family].writeDone(m.err), s.confirmWithdrawals(s.withdrawDelay), s.flush())
}

// withdraw replies once no rule routes to the pod, except as a terminating endpoint.
func (s *state) withdraw(uid types.UID, who *actor.PID) []effect {
	if who == nil {
		return nil
	}
	if s.tables[clusternet.IPv4].env.OtherProxy { // another program forwards Service traffic
		return []effect{confirmWithdrawal{who, uid}}
	}
	s.withdrawals[uid] = append(s.withdrawals[uid], who)
	return s.confirmWithdrawals(0)
}

// confirmWithdrawals replies, after a delay, to the withdrawals of pods to which no rule routes.
func (s *state) confirmWithdrawals(after time.Duration) (todo []effect) {
	for _, uid := range slices.Sorted(maps.Keys(s.withdrawals)) {
		if slices.ContainsFunc(s.tables, func(t *table) bool { return t.delaysTermination(uid) }) || s.inPendingRules(uid) {
			continue
		}
		for _, who := range s.withdrawals[uid] {
			todo = append(todo, confirmWithdrawal{who, uid})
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
