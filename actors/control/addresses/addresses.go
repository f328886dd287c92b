// Package addresses allocates floating addresses from the cluster's pool to the API, the ingress
// and LoadBalancer Services, and selects the node that holds each. It probes the holders by ARP or
// NDP, which their kernels answer, so a host failure moves an address and an agent restart does not.
// It writes only when an allocation or a holder changes. The Decider runs in the control loop of
// package reconcile.
//
// An address's owner is what it is allocated to, and its holder is the node that announces it. The table of
// all allocations is stored in a ConfigMap. A grant, in a Node's annotation, tells that node to hold an address.
package addresses

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// component is the source of the events, by the name of Kubernetes' controller.
const component = "service-controller"

// Prober finds out which hosts are alive. netproxy/arp implements it.
type Prober interface {
	// Probe returns once all targets have answered, or within a second. Targets outside this
	// host's subnets have the zero result. Those that cannot be probed for now have none.
	Probe(ctx context.Context, targets []netip.Addr) (map[netip.Addr]floating.ProbeResult, error)
}

// Host is what the controller needs of the leader's host.
type Host struct {
	Prober  Prober
	APIPort uint16
	// Contact returns the time since each server last responded to the journal, by ID. It is
	// negative for a server that has not responded in this term. Nil means no other servers.
	Contact func() map[string]time.Duration
}

// Config holds the controller's dependencies.
type Config struct {
	Host
	Hub     *journal.Hub
	Log     *slog.Logger
	Node    string        // the leader
	Ranges  api.Ranges    // which the pool must not overlap
	Silence time.Duration // the node failure timeout

	NoLoadBalancer bool // Services get no addresses
}

// New returns the constructor of the controller's decider.
func New(c Config) func(mailbox.Work) reconcile.Decider {
	return func(work mailbox.Work) reconcile.Decider {
		return &controller{config: c, work: work, state: newState(c.Node, work.Now()), moved: map[slot]bool{}}
	}
}

type controller struct {
	config Config
	work   mailbox.Work
	state  state

	configured bool          // a server has the setting, or a table exists
	stale      bool          // something has changed since the last plan
	replanAt   time.Time     // zero: only after a change
	warnings   []warning     // that hold now
	moved      map[slot]bool // have a new grant, but no event yet

	stranded stranded // of the last plan

	nextRound probeRound
	probing   *reconcile.Task // nil between rounds
	probedAt  time.Time       // when the last round began
	probeFail bool            // the last round failed
}

// warning is a problem that no Service's actor reports.
type warning struct {
	about api.Key
	floating.Problem
}

// Reset implements [reconcile.Follower].
func (c *controller) Reset() { c.stale = true }

// Changed implements [reconcile.Follower].
func (c *controller) Changed(changes []journal.Changed) {
	c.stale = c.stale || slices.ContainsFunc(changes, func(change journal.Changed) bool { return c.config.affectsPlan(change, c.configured) })
}

// Decide implements [reconcile.Decider].
func (c *controller) Decide(now time.Time) (d reconcile.Decision) {
	replanDue := !c.replanAt.IsZero() && !now.Before(c.replanAt)
	if c.stale || replanDue {
		d.Changes = c.reconcile(now)
		if c.stale = len(d.Changes) > 0; c.stale {
			return d
		}
	}
	if !c.replanAt.IsZero() {
		d.Again = c.replanAt.Sub(now)
	}
	if c.probing == nil && !c.nextRound.empty() {
		allocationWaiting := len(c.nextRound.vacant) > 0 && !c.state.retrying // its first probe is not delayed
		if wait := c.probedAt.Add(probeEvery).Sub(now); wait > 0 && !allocationWaiting {
			d.Again = min(wait, cmp.Or(d.Again, wait))
		} else {
			c.probing, c.probedAt = c.probe(c.nextRound), now
		}
	}
	d.Task = c.probing
	return d
}

// probe returns the task for one round. If probing fails, the node failure timeout still applies.
func (c *controller) probe(r probeRound) *reconcile.Task {
	type outcome struct {
		results map[netip.Addr]floating.ProbeResult
		contact map[string]time.Duration
	}
	host := c.config.Host
	return &reconcile.Task{
		Name: "probe",
		Do: func(ctx context.Context) (any, error) {
			results, err := host.Prober.Probe(ctx, slices.Concat(r.nodes, r.vacant))
			o := outcome{results: results}
			if r.checkServers && host.Contact != nil {
				o.contact = host.Contact()
			}
			return o, err
		},
		Done: func(result any, err error) {
			if err != nil && !c.probeFail {
				c.config.Log.Warn("cannot send ARP or NDP probes: floating addresses are not allocated, and fail over slowly", "error", err)
			}
			o := result.(outcome)
			c.probing, c.probeFail = nil, err != nil
			c.stale = c.state.recordProbes(r, o.results, o.contact, c.work.Now()) || c.stale
		},
	}
}

// reconcile returns the next of three writes: the table, the grants, then the events. The nodes
// so get only the grants of a committed table, and the third write tells Raft's followers
// immediately that the grants are committed.
func (c *controller) reconcile(now time.Time) []command.Change {
	replica := c.config.Hub.Snapshot()
	configMap := reconcile.Lookup(replica)(floating.Key)
	nodes := journal.MustList[*corev1.Node](replica, "")
	settings := settingsOf(nodes)
	stored, isStored := floating.Decode(configMap)
	if !isStored {
		stored = recoverTable(nodes)
	}
	c.nextRound, c.replanAt = probeRound{}, time.Time{}
	if c.configured = stored.Active() || len(settings) > 0 || len(stored.Allocations) > 0; !c.configured {
		c.warnings = nil
		return nil
	}
	input := planInput{table: stored, sequence: replica.Seq(), noIngresses: !replica.Any(ingressapi.Ingresses)}
	input.ingress = floating.IngressSettingsOf(reconcile.Lookup(replica)(floating.IngressSettingsKey))
	var warnings []warning
	if input.pool, warnings = c.pool(stored, settings); !input.pool.Empty() {
		if !c.config.NoLoadBalancer {
			input.services = serviceRequests(replica, input.pool)
		}
		input.services = append(input.services, gatewayRequests(replica, nodes, input.pool)...)
		for _, svc := range journal.MustList[*corev1.Service](replica, "") {
			input.external = append(input.external, externalIPs(svc)...)
		}
	}
	for _, n := range nodes {
		node := c.config.nodeOf(n)
		if node.name == c.config.Node { // the Node of a single-node cluster has no journal ID
			node.journalID = cmp.Or(node.journalID, node.name)
		}
		input.nodes = append(input.nodes, node)
	}
	input.table.APIPort = cmp.Or(stored.APIPort, c.config.APIPort)
	c.stranded = c.stranded.updated(replica, nodes, now)
	input.stranded = c.stranded
	want, next := c.state.plan(input, now)
	if c.nextRound = next; len(want.InUse) > 0 || slices.ContainsFunc(want.Allocations, lacksSubnet) {
		c.replanAt = now.Add(vacancyTTL)
	}
	if len(c.stranded) > 0 {
		c.replanAt = now.Add(cutOffReplan)
	}
	needsTable := configMap != nil || want.Active()
	if needsTable && (!isStored || !maps.Equal(stored.Data(), want.Data())) {
		return reconcile.Ensure(replica, floating.Key, func(m *corev1.ConfigMap) { m.Data = want.Data() })
	}
	if changes := c.annotate(nodes, grants(want, input.nodes)); len(changes) > 0 {
		return changes
	}
	for _, r := range requestsOf(input) {
		if _, isService := r.Owner.Service(); want.Active() && !isService {
			if p := want.Problem(r.Request); p.Reason != "" {
				if r.Address == "" {
					p.Message = phrase.Format("%s has %s", r.Owner.Describe(), p.Message)
				} else {
					p.Message = phrase.Format("%s lacks its requested address: %s", r.Owner.Describe(), p.Message)
				}
				warnings = append(warnings, warning{floating.Key, p})
			}
		}
	}
	return append(c.reportMoves(want, now), c.warn(warnings, now)...)
}

// pool returns the cluster's pool, with a warning for each setting that does not take effect.
func (c *controller) pool(stored floating.Table, settings []poolSetting) (floating.Pool, []warning) {
	pool := choosePool(stored.Pool, stored.Active(), settings)
	cause := "another server sets a different one; set the same --address-pool on all servers, or on only one"
	for _, f := range []clusternet.Family{clusternet.IPv4, clusternet.IPv6} {
		switch ranges := c.config.Ranges.Of(f); {
		case f == clusternet.IPv6 && pool.Has(f) && !ranges.Pods.IsValid():
			pool, cause = stored.Pool, "it has IPv6 addresses, but the cluster is not dual-stack; remove them, or add IPv6 ranges to --pod-cidr and --service-cidr"
		case pool.Overlaps(ranges.Pods) || pool.Overlaps(ranges.Services):
			pool, cause = stored.Pool, fmt.Sprintf("it overlaps the pod range %s or the service range %s; use addresses of the nodes' subnet", ranges.Pods, ranges.Services)
		}
	}
	var warnings []warning
	for _, s := range settings {
		if s.pool.String() != pool.String() {
			message := fmt.Sprintf("the address pool %s of server %s is ignored, and the cluster's pool is %s: %s", s.pool, s.node, pool, cause)
			warnings = append(warnings, warning{journal.Key[*corev1.Node]("", s.node), floating.Problem{Reason: catalog.AddressPoolIgnored, Message: phrase.Plain(message)}})
		}
	}
	return pool, warnings
}

// annotate copies the grants to the Node objects.
func (c *controller) annotate(nodes []*corev1.Node, grants map[string][]floating.Grant) (changes []command.Change) {
	for _, stored := range nodes {
		text := floating.EncodeGrants(grants[stored.Name])
		if text == stored.Annotations[floating.GrantsAnnotation] {
			continue
		}
		before := floating.GrantsOf(stored)
		for _, g := range grants[stored.Name] {
			if !slices.ContainsFunc(before, func(b floating.Grant) bool { return b.Address == g.Address && b.Generation == g.Generation }) {
				c.moved[slot{g.Owner, clusternet.FamilyOf(g.Address)}] = true
			}
		}
		updated := stored.DeepCopy()
		if delete(updated.Annotations, floating.GrantsAnnotation); text != "" {
			metav1.SetMetaDataAnnotation(&updated.ObjectMeta, floating.GrantsAnnotation, text)
		}
		changes = append(changes, command.Replace(stored, updated))
	}
	return changes
}

// reportMoves writes an event for each address that has a new holder.
func (c *controller) reportMoves(t floating.Table, now time.Time) (changes []command.Change) {
	lookup := reconcile.Lookup(c.config.Hub)
	for _, a := range t.Allocations {
		if !c.moved[slot{a.Owner, clusternet.FamilyOf(a.Address)}] || a.Node == "" {
			continue
		}
		key, isService := a.Owner.Service()
		if !isService {
			key = floating.Key
		}
		if about := lookup(key); about != nil {
			message := fmt.Sprintf("node %s holds the floating address %s of %s", a.Node, a.Address, a.Owner.Describe())
			changes = append(changes, command.Event(about, lookup, component, "", corev1.EventTypeNormal, "AddressAssigned", message, now))
		}
	}
	clear(c.moved)
	return changes
}

// warn writes an event for each warning when it arises.
func (c *controller) warn(warnings []warning, now time.Time) (changes []command.Change) {
	lookup := reconcile.Lookup(c.config.Hub)
	for _, w := range warnings {
		if about := lookup(w.about); about != nil && !slices.Contains(c.warnings, w) {
			changes = append(changes, command.Event(about, lookup, component, "", corev1.EventTypeWarning, w.Reason, w.Message.In(w.about.Namespace), now))
		}
	}
	c.warnings = warnings
	return changes
}
