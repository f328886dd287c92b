package storage

import (
	"context"
	"io"
	"sync"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
)

type bundlesKey struct{}

// WithBundles lets a watch batch its events. Use it only if all events are encoded the same way, which is not
// true for tables.
func WithBundles(ctx context.Context) context.Context {
	return context.WithValue(ctx, bundlesKey{}, true)
}

// bundle holds the objects of several watch events of one type. Kubernetes' watch handler treats it as one
// event, and lets it encode itself. Passing each event through the channel would cost more than sending it.
type bundle struct{ all []*broadcast }

var _ runtime.CacheableObject = (*bundle)(nil)

// maxBundleSize bounds the memory held for a client that does not read.
const maxBundleSize = 32

var bundles = sync.Pool{New: func() any { return &bundle{all: make([]*broadcast, 0, maxBundleSize)} }}

// addToBundle merges next into the preceding event, and reports whether it could.
func addToBundle(to *watch.Event, next watch.Event) bool {
	shared, ok := next.Object.(*broadcast)
	if !ok || to.Type != next.Type {
		return false
	}
	if first, ok := to.Object.(*broadcast); ok {
		b := bundles.Get().(*bundle)
		b.all = append(b.all, first)
		to.Object = b
	}
	b, ok := to.Object.(*bundle)
	if !ok || len(b.all) >= maxBundleSize {
		return false
	}
	b.all = append(b.all, shared)
	return true
}

// CacheEncode implements [runtime.CacheableObject]. Each write to w is an event.
// It returns b to the pool, so it can be called only once.
func (b *bundle) CacheEncode(id runtime.Identifier, encode func(runtime.Object, io.Writer) error, w io.Writer) error {
	defer func() {
		clear(b.all)
		b.all = b.all[:0]
		bundles.Put(b)
	}()
	for _, one := range b.all {
		if err := one.CacheEncode(id, encode, w); err != nil {
			return err
		}
	}
	return nil
}

// GetObject implements [runtime.CacheableObject]. A bundle has no single object, so it returns itself.
func (b *bundle) GetObject() runtime.Object { return b }

// GetObjectKind implements [runtime.Object].
func (*bundle) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }

// DeepCopyObject implements [runtime.Object]. The elements are immutable, so they are shared.
func (b *bundle) DeepCopyObject() runtime.Object {
	return &bundle{append([]*broadcast(nil), b.all...)}
}
