package builtin

import (
	"context"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/warning"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/migration"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Migration declares the warnings about objects that were written for, or exported from, another cluster.
func Migration(services api.ServiceRange) agent.Feature {
	return agent.Feature{Admission: func(hub *journal.Hub) apiserver.Admission {
		// Mutate changes nothing here. Unlike Validate, it sees custom resources and the objects that
		// validation rejects next, for which the warning has the remedy.
		return apiserver.Admission{Mutate: func(ctx context.Context, req kadmission.Attributes) {
			for _, w := range migrationWarnings(MigrationView(hub.Snapshot()), services, req) {
				warning.AddWarning(ctx, "", w)
			}
		}}
	}}
}

func migrationWarnings(c migration.Cluster, services api.ServiceRange, req kadmission.Attributes) []string {
	creates := req.GetOperation() == kadmission.Create
	createsOrUpdates := creates || req.GetOperation() == kadmission.Update
	if !createsOrUpdates || req.GetSubresource() != "" {
		return nil
	}
	meta, ok := req.GetObject().(api.Object)
	if !ok || meta.GetDeletionTimestamp() != nil {
		return nil
	}
	// Controllers get no warnings. A ServiceAccount is a controller, unless it is a pipeline that runs "apply".
	user := req.GetUserInfo()
	isServiceAccount := user != nil && strings.HasPrefix(user.GetName(), serviceaccount.ServiceAccountUsernamePrefix)
	if isServiceAccount && meta.GetAnnotations()[corev1.LastAppliedConfigAnnotation] == "" {
		return nil
	}
	o := storedForm(req)
	if o == nil {
		return nil
	}
	found := migration.Warnings(c, o)
	if creates {
		found = append(found, migration.ExportWarnings(c, services, o)...)
	}
	return found
}

// storedForm returns the request's object with the type in which it is stored, or nil if it is not stored.
func storedForm(req kadmission.Attributes) api.Object {
	resource := req.GetResource().GroupResource().String()
	if custom, ok := req.GetObject().(*unstructured.Unstructured); ok {
		return &api.Custom{Unstructured: *custom, Resource: resource}
	}
	kind := api.KindFor(resource)
	if kind == nil {
		return nil
	}
	o := kind.New()
	if kubescheme.Scheme.Convert(req.GetObject(), o, nil) != nil { // validation reports it
		return nil
	}
	return o
}

// MigrationView presents the stored objects to package migration.
func MigrationView(state *journal.State) migration.Cluster { return migrationView{state} }

// migrationView implements [migration.Cluster].
type migrationView struct{ *journal.State }

// Get implements [migration.Cluster].
func (v migrationView) Get(key api.Key) api.Object {
	return journal.MustLookup[api.Object](v.State, key)
}

// Mentioning implements [migration.Cluster].
func (v migrationView) Mentioning(resource, text string) (found []api.Object) {
	for _, r := range v.List(resource, "") {
		if r.Mentions(text) {
			found = append(found, reconcile.Object(r))
		}
	}
	return found
}
