package registry

import (
	"errors"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api"
)

// checkCRD rejects a new custom resource whose CRD is missing, has a different kind or scope, or is
// terminating. New objects could keep a terminating CRD's cleanup from ever finishing.
func (b *batch) checkCRD(key api.Key, c *api.Custom) error {
	crd, err := b.currentCRD(api.Key{Resource: api.Definitions, Name: key.Resource})
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("read the CustomResourceDefinition of %s: %w", key.Resource, err))
	}
	if crd.object == nil {
		return apierrors.NewNotFound(groupResource(key), key.Name)
	}
	if crd.object.GetDeletionTimestamp() != nil {
		return apierrors.NewForbidden(groupResource(key), key.Name, errors.New("its custom resource definition is being deleted"))
	}
	if k := api.Defined(crd.object); k.GroupKind() != c.GroupVersionKind().GroupKind() || k.Namespaced != (key.Namespace != "") {
		return apierrors.NewBadRequest(fmt.Sprintf("%s is a %s, but its CustomResourceDefinition has a different kind or scope: %s", key, c.GroupVersionKind(), k.GroupVersionKind))
	}
	return nil
}

// currentCRD is like current, but does not keep the schemas of a stored CustomResourceDefinition decoded.
func (b *batch) currentCRD(key api.Key) (staged, error) {
	if _, changed := b.staged[key]; !changed {
		if record, ok := b.hub.Get(key); ok && record.Outline() != nil {
			return staged{object: record.Outline(), version: record.Seq}, nil
		}
	}
	return b.current(key)
}
