// Package gateways implements Gateway API for the built-in ingress. It publishes each Gateway's
// routes to the nodes in a ConfigMap, and maintains the status and events of GatewayClasses,
// Gateways and routes. It is one actor, run by package reconcile, which reads nothing while the
// cluster has no GatewayClass.
package gateways

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress/gateway"
)

const (
	component = "ingress-controller"
	// eventDelay is how old an object must be before its problems are events, because manifests
	// are applied in any order.
	eventDelay = 10 * time.Second
	// maxStatusWrites keeps a commit short, so that a changed route does not wait for it.
	maxStatusWrites = 100
)

// Resources are those that the controller follows.
var Resources = []string{
	gatewayapi.Classes, gatewayapi.Gateways, gatewayapi.HTTPRoutes, gatewayapi.GRPCRoutes, gatewayapi.Grants,
	ingressapi.Classes, ingressapi.Ingresses, "namespaces", "nodes", "services", api.Secrets, api.ConfigMaps,
}

// New returns the constructor of the controller's decider.
func New(hub *journal.Hub) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, ingresses: ingressindex.New(hub)} }
}

type state struct {
	hub       *journal.Hub          // this node's replica of the cluster state
	ingresses *ingressindex.Tracker // tracks which hosts the Ingresses own

	stale    bool                      // something has changed since the last decision
	eventsAt time.Time                 // when a delayed event is due; zero if none is
	view     *view                     // of the last decision; nil while there is nothing to do
	upToDate map[api.Key]settledStatus // saves comparing unchanged statuses again
	reported map[event]bool            // the current problems that already have an Event
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() { s.stale = true }

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	s.stale = s.stale || slices.ContainsFunc(changes, s.concerns)
}

// concerns reports whether a change can affect the next decision.
func (s *state) concerns(c journal.Changed) bool {
	key := cmp.Or(c.New, c.Old).Key
	if s.view == nil {
		return key.Resource == gatewayapi.Classes || gatewayapi.IsConfig(key)
	}
	switch key.Resource {
	case api.ConfigMaps:
		return key == floating.Key || gatewayapi.IsConfig(key)
	case "nodes":
		return journal.Differ([]journal.Changed{c}, nodeFingerprint)
	case ingressapi.Classes, ingressapi.Ingresses:
		return s.view.readIngresses
	case "namespaces", "services", api.Secrets:
		return s.view.dependencies[key]
	}
	return true
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) (d reconcile.Decision) {
	eventDue := !s.eventsAt.IsZero() && !now.Before(s.eventsAt)
	if s.stale || eventDue {
		d.Changes = s.reconcile(now)
		s.stale = len(d.Changes) > 0 // check again, in case a change is rejected
	}
	if !s.eventsAt.IsZero() {
		d.Again = s.eventsAt.Sub(now)
	}
	return d
}

func (s *state) reconcile(now time.Time) []command.Change {
	replica := s.hub.Snapshot()
	configs := storedConfigs(replica)
	s.eventsAt = time.Time{} // s.events sets it again
	if len(configs) == 0 && !replica.Any(gatewayapi.Classes) && s.view == nil {
		return nil
	}
	s.view = buildView(replica, configs, s.ingresses, s.view)
	changes := slices.Concat(configChanges(configs, s.view.result.Configs), s.statusChanges(now), s.events(now))
	if len(changes) == 0 && len(s.view.result.Classes) == 0 {
		// Troupe has no GatewayClass and nothing to clean up, so become idle.
		s.view, s.upToDate, s.reported = nil, nil, nil
	}
	return changes
}

// storedConfigs returns the ConfigMaps that hold the published routes, one for each Gateway.
func storedConfigs(replica *journal.State) (all []*corev1.ConfigMap) {
	for _, r := range replica.List(api.ConfigMaps, metav1.NamespaceSystem) {
		if gatewayapi.IsConfig(r.Key) {
			all = append(all, journal.MustDecode[*corev1.ConfigMap](r))
		}
	}
	return all
}

// configChanges returns the writes that make the stored ConfigMaps match configs, which is keyed by Gateway.
// They can be large, so it avoids [reconcile.Ensure], which would encode each one on every pass.
func configChanges(stored []*corev1.ConfigMap, configs map[api.Key]gateway.Config) (changes []command.Change) {
	wanted := map[api.Key]map[string]string{}
	for key, c := range configs {
		summary, _ := json.Marshal(c.Summary) // no field can fail to encode
		hosts, _ := json.Marshal(c.Hosts)
		wanted[gatewayapi.ConfigKey(key)] = map[string]string{gatewayapi.SummaryData: string(summary), gatewayapi.HostsData: string(hosts)}
	}
	for _, current := range stored {
		key := api.KeyOf(current)
		switch data := wanted[key]; {
		case data == nil:
			changes = append(changes, command.Change{Op: command.Purge, Key: key, UID: current.UID})
		case !maps.Equal(data, current.Data):
			updated := current.DeepCopy()
			updated.Data = data
			changes = append(changes, command.Replace(current, updated))
		}
		delete(wanted, key)
	}
	for _, key := range slices.SortedFunc(maps.Keys(wanted), api.Key.Compare) {
		changes = append(changes, command.Change{Op: command.Create, Key: key, Object: &corev1.ConfigMap{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"},
			ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name}, Data: wanted[key],
		}})
	}
	return changes
}

// event identifies a problem of an object.
type event struct {
	about           api.Key
	reason, message string
}

// events returns a warning for each problem that has not been reported.
func (s *state) events(now time.Time) (changes []command.Change) {
	reported := map[event]bool{}
	for _, o := range s.view.objects {
		for _, c := range s.view.result.Problems[o.record.Key] {
			e := event{o.record.Key, c.Reason, c.Message.In(o.record.Key.Namespace)}
			if c.Reason == gateway.Pending || reported[e] {
				continue
			}
			if due := o.created.Add(eventDelay); now.Before(due) {
				if s.eventsAt.IsZero() || due.Before(s.eventsAt) {
					s.eventsAt = due
				}
				continue
			}
			reported[e] = true
			if s.reported[e] {
				continue
			}
			// An event that exists is not repeated by each new leader.
			if change := command.Event(reconcile.Object(o.record), reconcile.Lookup(s.hub), component, "", corev1.EventTypeWarning, e.reason, e.message, now); change.Op == command.Create {
				changes = append(changes, change)
			}
		}
	}
	s.reported = reported
	return changes
}
