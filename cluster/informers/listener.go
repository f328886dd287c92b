package informers

import (
	"context"
	"math"
	"time"

	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// refreshEvery is how long an idle listener holds one state, which keeps replaced objects of
// all kinds from being garbage collected.
const refreshEvery = 30 * time.Second

// listener delivers a resource's events to one handler. It needs no queue and no cache: the journal's
// states are immutable, so the last delivered state is a complete record of what the handler knows.
type listener struct {
	signal   // closed when the handler has received the initial objects, or was stopped before
	hub      *journal.Hub
	resource string
	handler  cache.ResourceEventHandler
	stop     context.CancelFunc // nil until the listener starts
}

// run delivers all objects, and then their changes until ctx is done.
func (l *listener) run(ctx context.Context) {
	seen := l.hub.Snapshot()
	for _, r := range seen.List(l.resource, "") {
		// Unlike Object, Peek does not cache the object, so the start of a controller does not leave all objects decoded.
		const initial = true
		l.added(ctx, r.Peek, initial)
	}
	close(l.signal)
	for ctx.Err() == nil {
		idle, cancel := context.WithTimeout(ctx, refreshEvery)
		// Wait for a change of an object, or for the timeout.
		_ = l.hub.Until(idle, func(s *journal.State) bool { return s.Last(l.resource) > seen.Seq() }, l.resource)
		cancel()
		now := l.hub.Snapshot()
		l.advance(ctx, seen, now)
		seen = now
	}
}

// advance delivers the changes between two states.
func (l *listener) advance(ctx context.Context, from, to *journal.State) {
	// A temporary hub limits the changes to those up to the state to.
	cursor := journal.NewHub(to).Subscribe(from.Seq(), func() {}, l.resource)
	changes, _, err := cursor.Next(math.MaxInt)
	if err != nil { // the changes were compacted, or the state was restored
		l.relist(ctx, from, to)
		return
	}
	for _, c := range changes {
		switch {
		case c.New == nil:
			deliver(ctx, c.Old.Peek, func(object api.Object) { l.handler.OnDelete(deletedAt(object, c.Seq)) })
		case c.Old == nil:
			l.added(ctx, l.decoderOf(c.New), false)
		default:
			l.updated(ctx, c.Old.Peek, l.decoderOf(c.New))
		}
	}
}

// decoderOf shares the decoded object with other readers if r is its current version. It only peeks at
// a replaced version, which the journal's history of changes would otherwise keep decoded.
func (l *listener) decoderOf(r *journal.Record) decoder {
	if current, _ := l.hub.Get(r.Key); current == r {
		return r.Object
	}
	return r.Peek
}

// relist delivers the differences between two states, as client-go does after a watch expires.
func (l *listener) relist(ctx context.Context, from, to *journal.State) {
	for _, old := range from.List(l.resource, "") {
		if _, exists := to.Get(old.Key); !exists {
			deliver(ctx, old.Peek, func(object api.Object) {
				l.handler.OnDelete(cache.DeletedFinalStateUnknown{Key: storeKey(old.Key), Obj: object})
			})
		}
	}
	for _, r := range to.List(l.resource, "") {
		switch old, existed := from.Get(r.Key); {
		case !existed:
			l.added(ctx, r.Peek, false)
		case old.Seq != r.Seq:
			l.updated(ctx, old.Peek, r.Peek)
		}
	}
}

// decoder returns one version of an object.
type decoder func() (api.Object, error)

func (l *listener) added(ctx context.Context, decode decoder, initial bool) {
	deliver(ctx, decode, func(object api.Object) { l.handler.OnAdd(object, initial) })
}

// updated delivers an addition if the old version cannot be decoded, because the handler never got that.
func (l *listener) updated(ctx context.Context, decodeOld, decode decoder) {
	old, err := decodeOld()
	if err != nil {
		l.added(ctx, decode, false)
		return
	}
	deliver(ctx, decode, func(object api.Object) { l.handler.OnUpdate(old, object) })
}

// deliver passes an object to a handler, unless ctx is done or the object cannot be decoded. A panic goes
// to Kubernetes' panic handlers, as in client-go.
func deliver(ctx context.Context, decode decoder, handle func(api.Object)) {
	if ctx.Err() != nil {
		return
	}
	object, err := decode()
	if err != nil {
		utilruntime.HandleErrorWithContext(ctx, err, "skipping an object that cannot be decoded")
		return
	}
	defer utilruntime.HandleCrashWithContext(ctx)
	handle(object)
}

func storeKey(k api.Key) string { return cache.NewObjectName(k.Namespace, k.Name).String() }

// signal is closed when an informer or a listener has synced.
type signal chan struct{}

// Name implements [cache.DoneChecker].
func (signal) Name() string { return "hub informer" }

// Done implements [cache.DoneChecker].
func (s signal) Done() <-chan struct{} { return s }

// HasSynced implements [cache.SharedInformer] and [cache.ResourceEventHandlerRegistration].
func (s signal) HasSynced() bool { return cache.IsDone(s) }

// HasSyncedChecker implements [cache.SharedInformer] and [cache.ResourceEventHandlerRegistration].
func (s signal) HasSyncedChecker() cache.DoneChecker { return s }
