package informers

import (
	"errors"
	"fmt"
	"strconv"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metainternal "k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// source lists and watches one kind in the replica for client-go's reflector.
type source struct {
	hub  *journal.Hub
	kind *api.Kind
}

// IsWatchListSemanticsUnSupported tells the reflector to list first, which costs
// nothing here.
func (*source) IsWatchListSemanticsUnSupported() bool { return true }

// List implements [cache.ListerWatcher].
func (s *source) List(metav1.ListOptions) (runtime.Object, error) {
	state := s.hub.Snapshot()
	records := state.List(s.kind.GroupResource().String(), "")
	list := &metainternal.List{Items: make([]runtime.Object, 0, len(records))}
	list.ResourceVersion = strconv.FormatUint(state.Seq(), 10)
	for _, r := range records {
		o, err := r.Object()
		if err != nil {
			return nil, err
		}
		list.Items = append(list.Items, o)
	}
	return list, nil
}

// Watch implements [cache.ListerWatcher].
func (s *source) Watch(o metav1.ListOptions) (watch.Interface, error) {
	from, err := strconv.ParseUint(o.ResourceVersion, 10, 64)
	if err != nil {
		return nil, fmt.Errorf("watch %s: resourceVersion %q: %w", s.kind.Resource, o.ResourceVersion, err)
	}
	out := make(chan watch.Event)
	w := watch.NewProxyWatcher(out)
	woken := make(chan struct{}, 1)
	cursor := s.hub.Subscribe(from, func() {
		select {
		case woken <- struct{}{}:
		default:
		}
	}, s.kind.GroupResource().String())
	go func() {
		defer close(out)
		defer cursor.Close()
		for {
			select {
			case <-w.StopChan():
				return
			case <-woken:
			}
			if !forward(cursor, out, w.StopChan()) {
				return
			}
		}
	}()
	return w, nil
}

// forward sends the pending changes as watch events. It returns false if the watch has ended.
func forward(from *journal.Cursor, to chan<- watch.Event, stop <-chan struct{}) bool {
	const batchSize = 256
	for {
		changes, _, err := from.Next(batchSize)
		if err != nil {
			expired := apierrors.NewResourceExpired(err.Error()).Status()
			if !errors.Is(err, journal.ErrGone) {
				expired = apierrors.NewInternalError(err).Status()
			}
			send(to, stop, watch.Event{Type: watch.Error, Object: &expired}) // the reflector lists again
			return false
		}
		for _, c := range changes {
			e, err := event(c)
			if err != nil {
				failed := apierrors.NewInternalError(err).Status()
				e = watch.Event{Type: watch.Error, Object: &failed}
			}
			if !send(to, stop, e) || err != nil {
				return false
			}
		}
		if len(changes) < batchSize {
			return true
		}
	}
}

func send(to chan<- watch.Event, stop <-chan struct{}, e watch.Event) bool {
	select {
	case to <- e:
		return true
	case <-stop:
		return false
	}
}

func event(c journal.Changed) (watch.Event, error) {
	kind, record := watch.Modified, c.New
	switch {
	case c.New == nil:
		kind, record = watch.Deleted, c.Old
	case c.Old == nil:
		kind = watch.Added
	}
	o, err := record.Object()
	if err != nil {
		return watch.Event{}, err
	}
	if kind == watch.Deleted {
		o = deletedAt(o, c.Seq)
	}
	return watch.Event{Type: kind, Object: o}, nil
}

// deletedAt returns a copy of o with the resourceVersion of its deletion, as watches report it.
func deletedAt(o api.Object, seq uint64) api.Object {
	o = o.DeepCopyObject().(api.Object)
	o.SetResourceVersion(strconv.FormatUint(seq, 10))
	return o
}
