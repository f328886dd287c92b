// Package sleep scales idle Deployments and StatefulSets to zero, and wakes them. It is one actor,
// in the control loop of package reconcile, and evaluates only the workloads that a change concerns.
//
// A workload goes to sleep in three steps, so that no connection is cut:
//
//  1. No node reports its Services as active. The Services are marked as draining.
//  2. Each node holds new connections, checks that none is open, and confirms this.
//  3. The workload is marked as sleeping, which freezes its controller, and its pods are deleted.
//
// A node that holds a connection reports the Service as active, which reverses these steps.
package sleep

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	deployments    = "deployments.apps"
	statefulSets   = "statefulsets.apps"
	replicaSets    = "replicasets.apps"
	services       = "services"
	endpointSlices = "endpointslices.discovery.k8s.io"
	nodes          = "nodes"

	// Component is the source of this actor's events.
	Component = "scale-to-zero"

	batchChanges = 200 // a commit takes no further workload once it has this many changes
)

// Resources lists the resources that the actor watches.
var Resources = []string{deployments, statefulSets, replicaSets, services, endpointSlices, nodes}

// New returns the constructor of the actor's decider.
func New(hub *journal.Hub) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub} }
}

// state is the actor's in-memory state. A new leader restarts each idle period.
type state struct {
	hub       *journal.Hub
	workloads map[api.Key]*tracking
	dirty     map[api.Key]bool // the workloads that the next Decide reconciles
	requeueAt map[api.Key]time.Time
	owners    map[api.Key]api.Key    // the workload that marks each Service
	byID      map[sleep.ID][]api.Key // Services, by the ID under which nodes report them
	unowned   map[api.Key]bool       // Services that may have a marker (sleep.ServiceAnnotation) and no workload
	reports   *reports               // nil while there is no workload

	pendingEvents map[api.Key]event // by workload: the event for the change that is being committed
	events        []event           // written by the next Decide
}

// tracking is what the actor remembers about one workload between reconciles.
type tracking struct {
	services         map[api.Key]sleep.ID // that it owns
	readySince       time.Time            // since when it is rolled out with all pods ready; zero while it is not, or sleeps
	reportedObstacle string               // why it cannot sleep, as last reported in an event
	releaseAt        time.Time            // when its Services lose their markers at the latest; zero while it scales to zero
}

// event is a Kubernetes Event that has yet to be written.
type event struct {
	about                 api.Object
	kind, reason, message string
}

// mayHaveSleepAnnotation reports, without decoding it, whether a workload or ReplicaSet may have an annotation of this feature.
func mayHaveSleepAnnotation(r *journal.Record) bool {
	return r != nil && (r.Mentions(sleep.AfterAnnotation) || r.Mentions(sleep.SinceAnnotation))
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() {
	*s = state{
		hub: s.hub, workloads: map[api.Key]*tracking{}, dirty: map[api.Key]bool{}, requeueAt: map[api.Key]time.Time{},
		owners: map[api.Key]api.Key{}, byID: map[sleep.ID][]api.Key{}, unowned: map[api.Key]bool{},
	}
	for _, resource := range []string{services, deployments, statefulSets, replicaSets} {
		for _, r := range s.hub.List(resource, "") {
			s.handleChange(journal.Changed{New: r})
		}
	}
}

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	for _, c := range changes {
		s.handleChange(c)
	}
}

// handleChange marks the workloads that c affects as dirty, for the next Decide.
func (s *state) handleChange(c journal.Changed) {
	r := cmp.Or(c.New, c.Old)
	switch key := r.Key; key.Resource {
	case deployments, statefulSets:
		if mayHaveSleepAnnotation(c.Old) || mayHaveSleepAnnotation(c.New) {
			s.dirty[key] = true
		}
	case replicaSets:
		if !mayHaveSleepAnnotation(c.Old) && !mayHaveSleepAnnotation(c.New) {
			return
		}
		if owner := metav1.GetControllerOfNoCopy(reconcile.Object(r)); owner != nil && owner.Kind == "Deployment" {
			s.dirty[api.Key{Resource: deployments, Namespace: key.Namespace, Name: owner.Name}] = true
		}
	case services:
		s.serviceChanged(c, key)
	case endpointSlices:
		if len(s.owners) > 0 {
			s.enqueueOwner(api.Key{Resource: services, Namespace: key.Namespace, Name: reconcile.Object(r).GetLabels()[discoveryv1.LabelServiceName]})
		}
	case nodes:
		if s.reports != nil {
			s.nodeChanged(key)
		}
	}
}

// enqueueOwner marks the workload that owns a Service as dirty, and reports whether there is one.
func (s *state) enqueueOwner(service api.Key) bool {
	owner, ok := s.owners[service]
	if ok {
		s.dirty[owner] = true
	}
	return ok
}

func (s *state) serviceChanged(c journal.Changed, key api.Key) {
	owned := s.enqueueOwner(key)
	if !owned && c.New != nil && c.New.Mentions(sleep.ServiceAnnotation) {
		s.unowned[key] = true
	}
	if len(s.workloads) == 0 || c.New == nil {
		return
	}
	svc := journal.MustDecode[*corev1.Service](c.New)
	if was := journal.MustDecode[*corev1.Service](c.Old); was == nil || !maps.Equal(was.Spec.Selector, svc.Spec.Selector) || was.Spec.Type != svc.Spec.Type {
		for _, workload := range s.selectedBy(svc) {
			s.dirty[workload] = true
		}
	}
}

// selectedBy returns the known workloads whose pod template a Service selects.
func (s *state) selectedBy(svc *corev1.Service) (keys []api.Key) {
	for key := range s.workloads {
		if key.Namespace == svc.Namespace && sleep.Selects(svc, templateLabels(reconcile.Lookup(s.hub)(key))) {
			keys = append(keys, key)
		}
	}
	return keys
}

// nodeChanged reads a node's report, and marks the workloads that it concerns as dirty. All workloads are
// concerned if the node was added or deleted, or its support for sleeping has changed. The draining workloads are
// concerned if the node has confirmed a drain or was lost.
func (s *state) nodeChanged(key api.Key) {
	node := journal.MustLookup[*corev1.Node](s.hub, key)
	change := s.reports.updateNode(key.Name, node)
	for _, id := range change.services {
		for _, service := range s.byID[id] {
			s.enqueueOwner(service)
			if change.lost { // the node's connections may still be open
				s.workloads[s.owners[service]].readySince = time.Time{}
			}
		}
	}
	if change.affectsAll {
		for key := range s.workloads {
			s.dirty[key] = true
		}
	} else if change.drained {
		for key := range s.requeueAt { // which has every draining workload
			s.dirty[key] = true
		}
	}
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) (d reconcile.Decision) {
	for key, at := range s.requeueAt {
		if !at.After(now) {
			s.dirty[key] = true
		}
	}
	hub := s.hub.Snapshot()
	s.pendingEvents = map[api.Key]event{}
	for _, key := range slices.SortedFunc(maps.Keys(s.dirty), api.Key.Compare) {
		if len(d.Changes) >= batchChanges {
			return d // the remaining workloads stay dirty for the next Decide
		}
		changes := s.reconcile(hub, key, now)
		d.Changes = append(d.Changes, changes...)
		if len(changes) == 0 {
			delete(s.dirty, key)
		}
	}
	d.Changes = append(d.Changes, s.unmark(hub)...)
	for _, n := range s.events {
		d.Changes = append(d.Changes, command.Event(n.about, reconcile.Lookup(s.hub), Component, "", n.kind, n.reason, n.message, now))
	}
	s.events = nil
	for _, at := range s.requeueAt {
		if wait := at.Sub(now); d.Again == 0 || wait < d.Again {
			d.Again = wait
		}
	}
	if len(s.workloads) == 0 {
		s.reports = nil
	}
	return d
}

// unmark removes the markers of Services that no workload owns.
func (s *state) unmark(hub *journal.State) (changes []command.Change) {
	for _, key := range slices.SortedFunc(maps.Keys(s.unowned), api.Key.Compare) {
		var change []command.Change
		if record, ok := hub.Get(key); ok && s.owners[key] == (api.Key{}) {
			change = sleep.Annotate(reconcile.Object(record), sleep.ServiceAnnotation, "")
		}
		if len(change) == 0 {
			delete(s.unowned, key)
		}
		changes = append(changes, change...)
		if len(changes) >= batchChanges {
			break
		}
	}
	return changes
}

// Answered implements [reconcile.Reviewer].
func (s *state) Answered(done []command.Change, results []command.Result, err error) {
	for i, c := range done {
		if n, ok := s.pendingEvents[c.Key]; ok && err == nil && results[i].Err == nil {
			s.events = append(s.events, n)
		}
	}
}

// setOwnedServices makes a workload the owner of those of its Services that have none, and releases its others.
func (s *state) setOwnedServices(key api.Key, tracked *tracking, selecting []*corev1.Service) {
	for service, id := range tracked.services {
		delete(s.owners, service)
		s.byID[id] = slices.DeleteFunc(s.byID[id], func(k api.Key) bool { return k == service })
		if len(s.byID[id]) == 0 {
			delete(s.byID, id)
		}
		s.unowned[service] = true
	}
	tracked.services = map[api.Key]sleep.ID{}
	for _, svc := range selecting {
		if service, id := api.KeyOf(svc), sleep.IDOf(svc); s.owners[service] == (api.Key{}) {
			s.owners[service] = key
			tracked.services[service] = id
			s.byID[id] = append(s.byID[id], service)
		}
	}
}
