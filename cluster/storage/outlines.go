package storage

import (
	"context"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/storage"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

type outlinesKey struct{}

// WithOutlines makes an in-process request list, watch and update CustomResourceDefinitions as outlines: copies
// without the large parts, such as schemas (see [journal.Outline]). Such an update changes neither the spec nor
// the annotations. It is for the controllers that maintain the status of CRDs, which would otherwise cache every
// schema and process it again in each write.
func WithOutlines(ctx context.Context) context.Context {
	return context.WithValue(ctx, outlinesKey{}, true)
}

// crdStorage is the storage of CustomResourceDefinitions. It implements [WithOutlines].
type crdStorage struct {
	*kindStorage
	outlines *kindStorage
}

func newCRDStorage(whole *kindStorage) crdStorage {
	return crdStorage{whole, &kindStorage{
		store: whole.store, kind: whole.kind, new: whole.new,
		conversion: outlineConversion{builtIn{whole.kind}, whole.store.hub},
	}}
}

func (s crdStorage) storageFor(ctx context.Context) *kindStorage {
	if ctx.Value(outlinesKey{}) != nil {
		return s.outlines
	}
	return s.kindStorage
}

// GetList implements [storage.Interface].
func (s crdStorage) GetList(ctx context.Context, path string, opts storage.ListOptions, list runtime.Object) error {
	from := s.storageFor(ctx)
	if from == s.outlines {
		ctx = context.WithValue(ctx, verbatimKey{s.kind}, (*Verbatim)(nil)) // the stored bytes include the schemas
	}
	return from.GetList(ctx, path, opts, list)
}

// Watch implements [storage.Interface].
func (s crdStorage) Watch(ctx context.Context, path string, opts storage.ListOptions) (watch.Interface, error) {
	return s.storageFor(ctx).Watch(ctx, path, opts)
}

// GuaranteedUpdate implements [storage.Interface].
func (s crdStorage) GuaranteedUpdate(ctx context.Context, path string, out runtime.Object, ignoreNotFound bool,
	preconditions *storage.Preconditions, update storage.UpdateFunc, cached runtime.Object,
) error {
	return s.storageFor(ctx).GuaranteedUpdate(ctx, path, out, ignoreNotFound, preconditions, update, cached)
}

// outlineConversion removes the large parts of a CRD when it is read, and restores them when it is written.
type outlineConversion struct {
	whole builtIn
	hub   *journal.Hub
}

func (c outlineConversion) internal(o api.Object, into runtime.Object) error {
	// A terminating CRD stays whole. Its finalizer rewrites the custom resources that have
	// finalizers, and without the schema it would prune all their fields.
	if o.GetDeletionTimestamp() == nil {
		o = journal.Outline(o.(*apiextensionsv1.CustomResourceDefinition))
	}
	return c.whole.internal(o, into)
}

func (c outlineConversion) external(in runtime.Object) (api.Object, error) {
	o, err := c.whole.external(in)
	if err != nil {
		return nil, err
	}
	// If the CRD has changed since the update read it, the write fails on its version.
	current, err := getObject(c.hub.Snapshot(), api.KeyOf(o))
	if err != nil {
		return nil, err
	}
	crd, stored := o.(*apiextensionsv1.CustomResourceDefinition), current.(*apiextensionsv1.CustomResourceDefinition)
	crd.Spec, crd.Annotations = stored.Spec, stored.Annotations
	return crd, nil
}
