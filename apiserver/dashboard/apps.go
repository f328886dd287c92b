package dashboard

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/querygroup"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// This file builds the overview's table of apps. An app consists of the workloads of one namespace that share the label
// app.kubernetes.io/instance, which Compose and most Helm charts set. Any other workload is an app by itself.

const appsPerPage = 50

type appID struct {
	namespace, name string
	resource        string // of the only workload; empty if name is the value of the label
}

// appParts are the objects of one app that the user can read.
type appParts struct {
	appID
	workloads        []api.Object // including pods without a workload
	services, routes []api.Key
	claims           []*corev1.PersistentVolumeClaim
}

// appTable returns the requested page of apps. Only the apps on that page are explained.
func (p *Page) appTable(ctx context.Context, params url.Values) (table, pages) {
	t := table{Caption: "Apps", Class: "apps", Empty: `No apps. Start one with "troupe apply" or "troupe compose up".`, Columns: []column{
		{Name: "App"}, {Name: "State"}, {Name: "URLs", Class: "urls"}, {Name: "Workloads"}, {Name: "Last change", Class: "nowrap"}, {Name: "Last backup"}, appColumn,
	}}
	workloads := p.workloadsByApp()
	shown, pagination := paginateBy(appsPerPage, "./", params, slices.SortedFunc(maps.Keys(workloads), compareApps))
	var apps []appParts
	var keys []api.Key
	var claims []*corev1.PersistentVolumeClaim
	for _, id := range shown {
		a := p.partsOf(id, workloads[id])
		apps = append(apps, a)
		keys = append(keys, slices.Concat(graph.Keys(a.workloads), a.services, a.routes)...)
		claims = append(claims, a.claims...)
	}
	var volumes claimDetails
	var queries querygroup.Group // both calls wait for an unreachable node
	queries.Go(func() { volumes = p.claimDetails(ctx, claims) })
	explained := p.explain(ctx, distinctKeys(keys))
	queries.Wait()
	for _, a := range apps {
		s, decisive := p.appState(a, explained)
		name := cell{Text: a.name, Link: linkTo(api.KeyOf(a.workloads[0])), More: a.namespace}
		if len(a.workloads) > 1 {
			name.Link = appLink(decisive)
		}
		t.Rows = append(t.Rows, []cell{
			name,
			{State: &s},
			{Items: p.urlsOf(a.services)},
			{Items: limitedCells(a.workloads, workloadItem)},
			lastChange(a.workloads),
			p.withHostPaths(volumes.oldestBackup(a.claims), a.workloads),
			{Text: "Map", Link: appLink(decisive)},
		})
	}
	return t, pagination
}

// workloadsByApp groups the top-level workloads and pods, except those that have completed.
func (p *Page) workloadsByApp() map[appID][]api.Object {
	byApp := map[appID][]api.Object{}
	for _, resource := range slices.Concat(graph.Workloads, []string{podResource}) {
		for _, o := range journal.DecodeAllOrSkip[api.Object](p.Hub.List(resource, p.namespace)) {
			if graph.HasWorkload(o) || hasCompleted(o) {
				continue
			}
			id := appID{namespace: o.GetNamespace(), name: o.GetLabels()[composelabels.Project]}
			if id.name == "" {
				id.name, id.resource = o.GetName(), resource
			}
			byApp[id] = append(byApp[id], o)
		}
	}
	return byApp
}

func hasCompleted(o api.Object) bool {
	switch o := o.(type) {
	case *corev1.Pod:
		return o.Status.Phase == corev1.PodSucceeded
	case *batchv1.Job:
		return o.Status.CompletionTime != nil
	}
	return false
}

// compareApps sorts by namespace and name, with the add-ons in kube-system last.
func compareApps(a, b appID) int {
	rank := func(id appID) int {
		if id.namespace == metav1.NamespaceSystem {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name), cmp.Compare(a.resource, b.resource))
}

func (p *Page) partsOf(id appID, workloads []api.Object) appParts {
	var services, claims []api.Key
	for _, o := range workloads {
		services = append(services, graph.Sources(p.Hub.view, o)...)
		claims = append(claims, p.claimsOf(o)...)
	}
	services = distinctKeys(services)
	a := appParts{appID: id, workloads: workloads, services: services, routes: p.routesTo(services)}
	for _, key := range distinctKeys(claims) {
		if claim := journal.LookupOrSkip[*corev1.PersistentVolumeClaim](p.Hub, key); claim != nil {
			a.claims = append(a.claims, claim)
		}
	}
	return a
}

// distinctKeys sorts keys in place, and removes duplicates.
func distinctKeys(keys []api.Key) []api.Key {
	slices.SortFunc(keys, api.Key.Compare)
	return slices.Compact(keys)
}

// appState returns the worst state among the parts of a, and the part that has it. Among equals it prefers a published
// workload, whose map shows the most of the app. Services and routes count only if they have a problem.
func (p *Page) appState(a appParts, explained map[api.Key]*messages.Reason) (worst state, decisive api.Key) {
	for _, o := range a.workloads {
		s := stateOf(o, explained[api.KeyOf(o)])
		isWorse := severityRank(s.Level) > severityRank(worst.Level)
		if isWorse || s.Level == worst.Level && p.isPublished(o) {
			worst, decisive = s, api.KeyOf(o)
		}
	}
	for _, key := range slices.Concat(a.services, a.routes) {
		s := verdictOf(explained[key])
		isWorse := s.needsAttention() && severityRank(s.Level) > severityRank(worst.Level)
		if isWorse && a.isAffectedBy(explained[key]) {
			worst, decisive = s, key
		}
	}
	return worst, decisive
}

func (p *Page) isPublished(workload api.Object) bool {
	return len(p.urlsOf(graph.Sources(p.Hub.view, workload))) > 0
}

// isAffectedBy is false for the problem of a shared route that fails at another app's Service.
func (a appParts) isAffectedBy(r *messages.Reason) bool {
	for _, step := range rootcause.Chain(r) {
		if step.Resource == serviceResource {
			return slices.Contains(a.services, why.KeyOf(step))
		}
	}
	return true
}

func workloadItem(o api.Object) cell {
	item := cell{Text: o.GetName(), Link: linkTo(api.KeyOf(o)), More: api.KindOf(o).Kind}
	if graph.IsReplicated(o) {
		item.More = workloadOf(o).readiness().Text
	}
	return item
}

// lastChange shows the latest change of workloads, and links to that workload's history.
func lastChange(workloads []api.Object) cell {
	o := slices.MaxFunc(workloads, func(a, b api.Object) int { return changedAt(a).Compare(changedAt(b)) })
	return cell{Text: age(changedAt(o)) + " ago", Link: linkTo(api.KeyOf(o)) + "#history"}
}

// changedAt returns when o was last created, edited or rolled out. It reads only o, because the history expires and is
// too costly to search for every app on each refresh.
func changedAt(o api.Object) time.Time {
	times := []time.Time{o.GetCreationTimestamp().Time}
	for _, entry := range o.GetManagedFields() {
		if entry.Subresource == "" && entry.Time != nil {
			times = append(times, entry.Time.Time)
		}
	}
	if d, ok := o.(*appsv1.Deployment); ok { // a rollback can leave no trace in managedFields
		for _, c := range d.Status.Conditions {
			if c.Type == appsv1.DeploymentProgressing && c.Status == corev1.ConditionTrue {
				times = append(times, c.LastUpdateTime.Time)
			}
		}
	}
	return slices.MaxFunc(times, time.Time.Compare)
}

// oldestBackup shows the last backup of the least protected of claims, and links to that PVC.
func (d claimDetails) oldestBackup(claims []*corev1.PersistentVolumeClaim) cell {
	if len(claims) == 0 {
		return cell{}
	}
	oldest := slices.MinFunc(claims, compareBy(func(c *corev1.PersistentVolumeClaim) int64 { return d.volume(c).GetBackedUp().GetSeconds() }))
	return cell{Text: d.lastBackup(oldest).Text, Link: linkTo(api.KeyOf(oldest))}
}
