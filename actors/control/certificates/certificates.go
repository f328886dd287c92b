// Package certificates obtains and renews the TLS certificates of Ingresses and Gateways, from an ACME
// CA or from the cluster's local CA. Its supervisor runs one child for each certificate, up to a limit
// per namespace. With the first ACME order it adds the child "orders", which limits each
// namespace's orders and publishes the HTTP-01 challenges. The children run in the control loop of
// package reconcile, and store their progress in a record in kube-system.
//
//	Supervisor  controllers: one-for-one
//	Accepts     nothing except its own internal messages
//	Emits       reconcile.Look to its children
//	On restart  its children are re-created and resume from their records
package certificates

import (
	"fmt"
	"maps"
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/children"
	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// New returns the supervisor's producer.
func New(deps reconcile.Deps, issuer certificate.Issuer) actor.Producer {
	return func() actor.Actor {
		s := &supervisor{deps: deps, issuer: issuer, view: newView(deps.Hub), quota: newQuota()}
		s.changes = follow.Changes[journal.Changed]{
			What: "certificates", Apply: s.changed,
			Begin: func(wake func()) (follow.Source[journal.Changed], func(actor.Context)) {
				return follow.Hub(deps.Hub, wake, watchedResources...), s.syncAll
			},
		}
		return s
	}
}

var watchedResources = append([]string{ingressapi.Classes, api.Secrets, api.ConfigMaps, api.Definitions, nodes, namespaces}, indexedResources...)

type supervisor struct {
	deps    reconcile.Deps
	issuer  certificate.Issuer
	view    // read access to the cluster state
	changes follow.Changes[journal.Changed]

	children children.Table[api.Key] // by the key of the TLS Secret
	orders   *actor.PID              // nil before the first ACME order
	quota    quota
}

// Receive implements [actor.Actor].
func (s *supervisor) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		s.changes.Follow(ctx)
	case follow.Woken:
		s.changes.Read(ctx, m)
	case *actor.Terminated:
		if key, ok := s.children.Remove(m.Who); ok {
			s.releaseQuota(ctx, key)
		}
	case *actor.Stopping, *actor.Restarting:
		s.children.Close()
		s.changes.Close()
	default:
		supervise.Unknown(ctx)
	}
}

// syncAll synchronizes every certificate that is recorded, requested, running or refused.
// The recorded ones come first, so that they keep their share of the quota.
func (s *supervisor) syncAll(ctx actor.Context) {
	for _, stored := range s.hub.List(api.Secrets, metav1.NamespaceSystem) {
		if r := recordIn(stored); r != nil {
			if key := secretKey(r.Namespace, r.Secret); !s.children.Has(key) {
				s.sync(ctx, key)
			}
		}
	}
	keys := append(s.allRequested(), s.children.Keys()...)
	for _, refused := range s.quota.refused {
		keys = slices.AppendSeq(keys, maps.Keys(refused))
	}
	s.syncEach(ctx, keys)
	if challenges := s.challenges(); challenges != nil && challenges.Labels[managedByLabel] == component {
		s.startOrders(ctx) // the previous leader has left challenges behind
	}
}

func (s *supervisor) changed(ctx actor.Context, changes []journal.Changed) {
	if slices.ContainsFunc(changes, s.affectsAll) {
		s.syncAll(ctx)
	} else {
		s.syncEach(ctx, s.affected(changes))
	}
}

func (s *supervisor) syncEach(ctx actor.Context, keys []api.Key) {
	slices.SortFunc(keys, api.Key.Compare)
	for _, key := range slices.Compact(keys) {
		s.sync(ctx, key)
	}
}

// sync starts, notifies or stops the child of a TLS Secret. A user's own Secret has no child.
func (s *supervisor) sync(ctx actor.Context, key api.Key) {
	record := certificate.RecordOf(s.secret(recordKey(key)))
	if record != nil && record.Order != nil {
		s.startOrders(ctx)
	}
	// A foreign Secret is one that Troupe does not manage. That test comes first, because requestFor is slow
	// if many Ingresses share the Secret.
	needed := record != nil || (!s.isForeign(key) && s.requestFor(key).desired())
	isNew := needed && !s.children.Has(key)
	if isNew && record == nil && s.quota.full(key.Namespace) {
		s.refuse(ctx, key)
		return
	}
	s.forgetRefusal(ctx, key)
	switch {
	case isNew:
		s.quota.used[key.Namespace]++
		producer := reconcile.New(s.deps, newState(s.view, s.issuer, key))
		leaf := supervise.Leaf(childName(key), "obtains and renews a certificate", producer)
		s.children.Start(ctx, key, leaf.For(mailbox.Subject{Object: key}))
	case needed: // a stopping child's key is synchronized again when it has terminated
		s.children.Send(ctx, key, reconcile.Look{})
	default:
		s.children.Stop(ctx, key)
	}
}

func (s *supervisor) startOrders(ctx actor.Context) {
	if s.orders == nil {
		s.orders = spawn(ctx, "orders", "admits ACME orders and publishes their HTTP-01 challenges",
			reconcile.New(s.deps, newOrders(s.view), api.Secrets, api.ConfigMaps))
	}
}

func spawn(ctx actor.Context, name, purpose string, producer actor.Producer) *actor.PID {
	pid, err := supervise.Spawn(ctx, supervise.Leaf(name, purpose, producer))
	if err != nil {
		panic(fmt.Errorf("start the certificate actor %s: %w", name, err))
	}
	return pid
}

func childName(key api.Key) string { return key.Namespace + "." + key.Name }

// Why implements [why.Teller] for a TLS Secret.
func (s *supervisor) Why(about api.Key) *messages.Reason {
	if s.children.Running(about) {
		return why.Actor(s.children.PID(about).Id, about)
	}
	if about.Resource != api.Secrets {
		return nil
	}
	if _, refused := s.quota.refused[about.Namespace][about]; refused {
		return why.Stuck(catalog.CertificateLimit, "gets no certificate from Troupe: %s", quotaProblem(about.Namespace).Message)
	}
	return s.explainUndesired(about, s.requestFor(about))
}
