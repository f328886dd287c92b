// Package rollouts rolls back failed rollouts, and restarts workloads whose ConfigMaps or Secrets
// change. Its supervisor runs one child for each Deployment, StatefulSet and DaemonSet that opts in
// with an annotation, and watches pods and configuration only while it has a child. The children
// run in the control loop of package reconcile, and keep their state in a record in kube-system.
//
//	Supervisor  controllers: one-for-one
//	Accepts     nothing except its own internal messages
//	Emits       reconcile.Look to its children
//	On restart  its children are re-created and resume from their records
package rollouts

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/asynkron/protoactor-go/actor"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/children"
	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// Logs returns the last lines of a container's output, or of its previous run's.
type Logs func(ctx context.Context, pod api.Key, container string, previous bool) (string, error)

// New returns the supervisor's producer. With nil logs, a rollback reports no container output.
func New(deps reconcile.Deps, logs Logs) actor.Producer {
	return func() actor.Actor {
		s := &supervisor{deps: deps, logs: logs, sources: map[api.Key][]api.Key{}, users: map[api.Key]map[api.Key]bool{}}
		s.workloads = follow.Changes[journal.Changed]{
			What: "workloads", Apply: s.workloadsChanged,
			Begin: func(wake func()) (follow.Source[journal.Changed], func(actor.Context)) {
				return follow.Hub(deps.Hub, wake, workloadResources...), s.syncAll
			},
		}
		s.inputs = follow.Changes[journal.Changed]{
			What: "pods and configuration of workloads", Apply: s.inputsChanged,
			Begin: func(wake func()) (follow.Source[journal.Changed], func(actor.Context)) {
				return follow.Hub(deps.Hub, wake, "pods", api.ConfigMaps, api.Secrets), s.syncChildren
			},
		}
		return s
	}
}

type supervisor struct {
	deps      reconcile.Deps
	logs      Logs
	workloads follow.Changes[journal.Changed]
	inputs    follow.Changes[journal.Changed] // open while there are children

	children children.Table[api.Key]      // by workload
	sources  map[api.Key][]api.Key        // the ConfigMaps and Secrets that each workload uses
	users    map[api.Key]map[api.Key]bool // workloads, by the ConfigMaps and Secrets that they use
}

// Receive implements [actor.Actor].
func (s *supervisor) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		s.workloads.Follow(ctx)
	case follow.Woken:
		s.workloads.Read(ctx, m)
		s.inputs.Read(ctx, m)
	case *actor.Terminated:
		s.terminated(ctx, m.Who)
	case *actor.Stopping, *actor.Restarting:
		s.children.Close()
		s.workloads.Close()
		s.inputs.Close()
	default:
		supervise.Unknown(ctx)
	}
}

// syncAll synchronizes every workload that has opted in or has left a record.
func (s *supervisor) syncAll(ctx actor.Context) {
	keys := s.children.Keys()
	for _, resource := range workloadResources {
		for _, stored := range s.deps.Hub.List(resource, "") {
			if optedIn(stored) {
				keys = append(keys, stored.Key)
			}
		}
	}
	for _, stored := range s.deps.Hub.List(api.Secrets, metav1.NamespaceSystem) {
		if r := recordIn(stored); r != nil {
			keys = append(keys, r.Workload)
		}
	}
	s.syncEach(ctx, keys)
}

func (s *supervisor) syncChildren(ctx actor.Context) {
	s.syncEach(ctx, s.children.Keys())
}

func (s *supervisor) workloadsChanged(ctx actor.Context, changes []journal.Changed) {
	var keys []api.Key
	for _, c := range changes {
		if key := cmp.Or(c.New, c.Old).Key; s.children.Has(key) || optedIn(c.New) {
			keys = append(keys, key)
		}
	}
	s.syncEach(ctx, keys)
}

func (s *supervisor) inputsChanged(ctx actor.Context, changes []journal.Changed) {
	var keys []api.Key
	for _, c := range changes {
		stored := cmp.Or(c.New, c.Old)
		if stored.Key.Resource == "pods" {
			if key := workloadOfPod(s.deps.Hub, stored); s.children.Has(key) {
				keys = append(keys, key)
			}
			continue
		}
		if r := recordIn(stored); r != nil {
			keys = append(keys, r.Workload)
		}
		keys = slices.AppendSeq(keys, maps.Keys(s.users[stored.Key]))
	}
	s.syncEach(ctx, keys)
}

func (s *supervisor) syncEach(ctx actor.Context, keys []api.Key) {
	slices.SortFunc(keys, api.Key.Compare)
	for _, key := range slices.Compact(keys) {
		s.sync(ctx, key)
	}
}

// sync starts, notifies or stops a workload's child. A child stays until it has deleted its record.
func (s *supervisor) sync(ctx actor.Context, key api.Key) {
	stored, _ := s.deps.Hub.Get(key)
	secret, _ := s.deps.Hub.Get(recordKey(key))
	needed := optedIn(stored) || recordIn(secret) != nil
	switch {
	case !needed:
		s.trackSources(key, nil)
		s.children.Stop(ctx, key)
	case !s.children.Has(key):
		s.spawn(ctx, key)
	case s.children.Running(key): // for a stopping child, terminated calls sync again
		s.trackSources(key, watchedSources(reconcile.Object(stored)))
		s.children.Send(ctx, key, reconcile.Look{})
	}
}

func (s *supervisor) spawn(ctx actor.Context, key api.Key) {
	kind, _, _ := strings.Cut(key.Resource, ".")
	name := kind + "." + key.Namespace + "." + key.Name
	producer := reconcile.New(s.deps, newState(s.deps.Hub, s.logs, key))
	s.children.Start(ctx, key, supervise.Leaf(name, "rolls back and restarts a workload", producer).For(mailbox.Subject{Object: key}))
	s.trackSources(key, watchedSources(reconcile.Lookup(s.deps.Hub)(key)))
	if s.children.Len() == 1 {
		s.inputs.Follow(ctx)
	}
}

func (s *supervisor) terminated(ctx actor.Context, pid *actor.PID) {
	key, ok := s.children.Remove(pid)
	if !ok {
		return
	}
	s.trackSources(key, nil)
	if s.children.Len() == 0 {
		s.inputs.Close()
	}
	s.sync(ctx, key) // the workload may have opted in again
}

// trackSources replaces the workload's entries in s.sources and s.users.
func (s *supervisor) trackSources(key api.Key, sources []api.Key) {
	for _, source := range s.sources[key] {
		delete(s.users[source], key)
		if len(s.users[source]) == 0 {
			delete(s.users, source)
		}
	}
	delete(s.sources, key)
	for _, source := range sources {
		if s.users[source] == nil {
			s.users[source] = map[api.Key]bool{}
		}
		s.users[source][key] = true
		s.sources[key] = append(s.sources[key], source)
	}
}

// Why implements [why.Teller] for a workload that was rolled back.
func (s *supervisor) Why(about api.Key) *messages.Reason {
	if s.children.Running(about) {
		return why.Actor(s.children.PID(about).Id, about)
	}
	return nil
}

// optedIn reports whether a stored workload has either annotation. It decodes only workloads that mention one.
func optedIn(stored *journal.Record) bool {
	return stored != nil && slices.ContainsFunc([]string{rollouts.RollbackAnnotation, rollouts.RestartAnnotation}, func(name string) bool {
		return stored.Mentions(name) && rollouts.Enabled(reconcile.Object(stored), name)
	})
}
