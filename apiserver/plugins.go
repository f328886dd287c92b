package apiserver

import (
	"cmp"
	"context"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/validation/field"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/apiserver/dockerannotations"
)

// Admission holds the hooks that one of Troupe's features adds to admission. Each function can be nil.
type Admission struct {
	// Mutate runs after all other mutations, including those of webhooks.
	Mutate func(context.Context, kadmission.Attributes)
	// Check can reject any create, update or delete. The request's objects have internal types.
	Check func(kadmission.Attributes) error
	// Authorize is like Check, for rules that depend on the user's permissions.
	Authorize func(kadmission.Attributes, Permissions) error
	// Validate gets a created or updated object of a built-in kind, in its stored version.
	Validate func(req kadmission.Attributes, o api.Object, found *Findings) error
}

// Findings are the results of validation so far.
type Findings struct {
	Warnings []string
	Errors   field.ErrorList
	// Can decides whether a warning can mention other objects.
	Can Permissions
}

// Permissions reports whether a request's user can use a verb on all objects of a resource in a
// namespace or, if that is empty, in the cluster.
type Permissions func(verb, resource, namespace string) bool

func (a admission) permissions(ctx context.Context, req kadmission.Attributes) Permissions {
	return func(verb, resource, namespace string) bool {
		plural, group, _ := strings.Cut(resource, ".")
		decision, _, _ := a.authorizer.Authorize(ctx, authorizer.AttributesRecord{ // an error is no permission
			User: req.GetUserInfo(), ResourceRequest: true, Verb: verb, APIGroup: group, Resource: plural, Namespace: namespace,
		})
		return decision == authorizer.DecisionAllow
	}
}

func (a admission) runFeatureChecks(ctx context.Context, req kadmission.Attributes) (err error) {
	for _, f := range a.features {
		if f.Check != nil && err == nil {
			err = f.Check(req)
		}
		if f.Authorize != nil && err == nil {
			err = f.Authorize(req, a.permissions(ctx, req))
		}
	}
	return err
}

// validateObject checks the fields and annotations that Troupe does not support or adds.
func (a admission) validateObject(ctx context.Context, req kadmission.Attributes, kind *api.Kind, o api.Object) (warnings []string, err error) {
	ignored, unsupported := api.UnsupportedWith(a.network, o)
	found := Findings{
		Warnings: ignored,
		Errors:   slices.Concat(unsupported, volumepolicy.Check(o), rollouts.Check(o), dockerannotations.Check(o), checkMaxBackoff(o)),
		Can:      a.permissions(ctx, req),
	}
	for _, f := range a.features {
		if f.Validate != nil {
			err = cmp.Or(err, f.Validate(req, o, &found))
		}
	}
	if len(found.Errors) > 0 {
		return nil, apierrors.NewInvalid(kind.GroupKind(), req.GetName(), found.Errors)
	}
	return found.Warnings, err
}
