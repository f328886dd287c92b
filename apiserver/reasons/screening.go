package reasons

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// A full explanation queries actors and nodes, so the cheap rules first select the "suspects" that are worth it.

// concern ranks what the cheap rules find.
type concern int

const (
	noConcern concern = iota
	possibleHint
	knownHint
	possibleProblem
	knownWarning
	knownError
)

var concerns = map[messages.Severity]concern{rule.Info: knownHint, rule.Warning: knownWarning, rule.Error: knownError}

// screen runs the cheap rules for an object, as if its actor had reported nothing wrong.
func (q *inquiry) screen(record *journal.Record) concern {
	d := diagnosis{inquiry: q, view: q.view.At(record)}
	d.view.Screening = true
	r := why.Object(record.Key)
	r.State = rule.Done
	c := d.examine(r, rule.Find, rule.Explain, rule.Root)
	return max(c, concerns[r.Severity])
}

// mostSuspect returns the few of keys that give most concern.
func (q *inquiry) mostSuspect(keys []api.Key) []api.Key {
	nodes := map[string]bool{}
	var records []*journal.Record
	for _, key := range keys {
		if record := q.view.Record(key); record != nil {
			records = append(records, record)
			for _, node := range q.view.At(record).ObservingNodes(key) {
				nodes[node] = true
			}
		}
	}
	q.view.ObservationsOn(slices.Sorted(maps.Keys(nodes))...) // concurrently, for the loop below
	found := map[api.Key]concern{}
	for _, record := range records {
		found[record.Key] = q.screen(record)
	}
	keys = slices.DeleteFunc(keys, func(key api.Key) bool { return found[key] == noConcern })
	slices.SortStableFunc(keys, func(a, b api.Key) int { return cmp.Compare(found[b], found[a]) })
	return keys[:min(len(keys), reconcile.Named)]
}

// apiService has the API servers as its endpoints, so it has no pods to check.
var apiService = api.Key{Resource: "services", Namespace: metav1.NamespaceDefault, Name: "kubernetes"}

// suspects returns the objects of records that give concern, the most and then the oldest first. It also returns
// the other Services and workers, whose stored state cannot show a wrong targetPort or failed connections.
func (q *inquiry) suspects(records []*journal.Record, budget *scanBudget) (keys, others []api.Key) {
	q.view.ObservationsOn(q.view.NodeNames()...) // concurrently, and outside any namespace's budget
	type group struct {
		owner   types.UID
		concern concern
	}
	represented := map[group]bool{}
	found, since := map[api.Key]concern{}, map[api.Key]time.Time{}
	var workers []api.Key
	var sleeping []api.Key // Services that have no pods to check
	for _, record := range records {
		key := record.Key
		if budget.exhausted(key.Namespace) || q.ctx.Err() != nil {
			continue
		}
		if slices.Contains(passiveResources, key.Resource) {
			record = record.Detached() // so that they are not all held in decoded form at once
		}
		began := time.Now()
		o, c := reconcile.Object(record), q.screen(record)
		budget.charge(key.Namespace, time.Since(began))
		if c != noConcern && key.Resource == "pods" && graph.HasWorkload(o) && o.GetDeletionTimestamp() == nil {
			alike := group{metav1.GetControllerOfNoCopy(o).UID, c}
			if represented[alike] {
				continue
			}
			represented[alike] = true
			key = q.workloadOf(key)
		}
		switch svc, isService := o.(*corev1.Service); {
		case c != noConcern:
			if found[key] == noConcern {
				keys = append(keys, key)
				since[key] = ptr.Deref(o.GetDeletionTimestamp(), o.GetCreationTimestamp()).Time
			}
			found[key] = max(found[key], c)
		case isService && sleep.MarkerOf(svc).Phase == sleep.Sleeping:
			sleeping = append(sleeping, key)
		case isService && key != apiService:
			others = append(others, key)
		case graph.IsReplicated(o) && !graph.HasWorkload(o) && graph.IsWorker(q.view, graph.PodOf(o)):
			workers = append(workers, key)
		}
	}
	workers = slices.DeleteFunc(workers, func(key api.Key) bool { return found[key] != noConcern }) // for one of its pods
	slices.SortStableFunc(keys, func(a, b api.Key) int { return cmp.Or(cmp.Compare(found[b], found[a]), since[a].Compare(since[b])) })
	return keys, slices.Concat(others, workers, sleeping)
}

// workloadOf returns the workload that stands for a pod in lists, or else pod. A CronJob does not know all of its Jobs.
func (q *inquiry) workloadOf(pod api.Key) api.Key {
	for _, owner := range slices.Backward(graph.Owners(q.view, pod)) {
		if owner.Resource != "cronjobs.batch" {
			return owner
		}
	}
	return pod
}

// listable returns what the user can list of a namespace and its objects, or of all objects, except Events.
func (q *inquiry) listable(namespace string) (all []*journal.Record) {
	snapshot := q.view.Snapshot()
	for _, k := range snapshot.Kinds() {
		if resource := k.GroupResource().String(); resource != "events" && (k.Namespaced || namespace == "") {
			all = append(all, snapshot.List(resource, namespace)...)
		}
	}
	if record, ok := snapshot.Get(api.Key{Resource: "namespaces", Name: namespace}); ok {
		all = append(all, record)
	}
	return slices.DeleteFunc(all, func(r *journal.Record) bool {
		ownNamespace := r.Key.Resource == "namespaces" && q.view.Need(r.Key)
		return !ownNamespace && !q.view.NeedList(r.Key.Resource, r.Key.Namespace)
	})
}
