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

// WithBundles says that a watch goes to a client whose events are all encoded alike, as those
// of a table are not.
func WithBundles(ctx context.Context) context.Context {
	return context.WithValue(ctx, bundlesKey{}, true)
}

// bundle is the objects of several events of one type. Kubernetes' handler takes it for one, and
// has it write itself: to pass each through its channel costs more than to send it.
type bundle struct{ all []*broadcast }

var _ runtime.CacheableObject = (*bundle)(nil)

// bundleMost bounds what is kept for a client that takes nothing.
const bundleMost = 32

var bundles = sync.Pool{New: func() any { return &bundle{all: make([]*broadcast, 0, bundleMost)} }}

// join adds an event to the one before it, if they can go together.
func join(to *watch.Event, next watch.Event) bool {
	shared, ok := next.Object.(*broadcast)
	if !ok || to.Type != next.Type {
		return false
	}
	if first, ok := to.Object.(*broadcast); ok {
		b := bundles.Get().(*bundle)
		b.all, to.Object = append(b.all, first), b
	}
	b, ok := to.Object.(*bundle)
	if ok = ok && len(b.all) < bundleMost; ok {
		b.all = append(b.all, shared)
	}
	return ok
}

// CacheEncode implements [runtime.CacheableObject]. Each write to w is an event.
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

// GetObject implements [runtime.CacheableObject]; it has no single one.
func (b *bundle) GetObject() runtime.Object { return b }

// GetObjectKind implements [runtime.Object].
func (*bundle) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }

// DeepCopyObject implements [runtime.Object]. What is in it never changes.
func (b *bundle) DeepCopyObject() runtime.Object {
	return &bundle{append([]*broadcast(nil), b.all...)}
}
