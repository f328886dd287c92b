package apiserver

import (
	"cmp"
	"context"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/validation/field"
	kadmission "k8s.io/apiserver/pkg/admission"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/rollouts"
)

// Admission is a feature's part in admission. Each function can be nil.
type Admission struct {
	// Mutate runs after all other mutations, including those of webhooks.
	Mutate func(context.Context, kadmission.Attributes)
	// Check can reject any create, update or delete. The request's objects have internal types.
	Check func(kadmission.Attributes) error
	// Validate gets a created or updated object of a built-in kind, in its stored version.
	Validate func(req kadmission.Attributes, o api.Object, found *Findings) error
}

// Findings are the results of validation so far.
type Findings struct {
	Warnings []string
	Errors   field.ErrorList
}

func (a admission) checkFeatures(req kadmission.Attributes) (err error) {
	for _, f := range a.features {
		if f.Check != nil && err == nil {
			err = f.Check(req)
		}
	}
	return err
}

// validateObject checks the fields and annotations that Troupe does not support or adds.
func (a admission) validateObject(req kadmission.Attributes, kind *api.Kind, o api.Object) (warnings []string, err error) {
	ignored, unsupported := api.UnsupportedWith(a.network, o)
	found := Findings{ignored, slices.Concat(unsupported, persistent.Check(o), rollouts.Check(o))}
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
