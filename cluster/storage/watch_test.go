package storage

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/growthtest"
	"github.com/troupe-sh/troupe/internal/must"
)

// watchedSecrets writes Secrets to a hub and watches them, in a synctest bubble.
type watchedSecrets struct {
	t       *testing.T
	hub     *journal.Hub
	storage *kindStorage
}

func newWatchedSecrets(t *testing.T) watchedSecrets {
	hub, kind := journal.NewHub(journal.NewState(api.Decode)), api.KindFor("secrets")
	store := New(Config{Hub: hub, Verify: func(context.Context) error { return nil }})
	s := watchedSecrets{t, hub, &kindStorage{store: store, kind: kind, conversion: builtIn{kind}, new: func() runtime.Object { return &core.Secret{} }}}
	s.write("busy", "a") // an empty store serves no watch
	return s
}

func (s watchedSecrets) write(namespace, name string) {
	o := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}
	changes := []journal.Change{{Key: api.KeyOf(o), Value: must.Get(api.Encode(o))(s.t)}}
	s.hub.Publish(must.Get(s.hub.Snapshot().Amended(changes))(s.t))
	synctest.Wait()
}

func (s watchedSecrets) watch(namespace string) <-chan watch.Event {
	options := storage.ListOptions{Predicate: storage.Everything, ResourceVersion: fmt.Sprint(s.hub.Seq())}
	options.Predicate.AllowWatchBookmarks = true
	return must.Get(s.storage.Watch(s.t.Context(), "/secrets/"+namespace, options))(s.t).ResultChan()
}

// writeCost measures one write and its delivery to one watcher.
func (s watchedSecrets) writeCost() growthtest.Cost {
	events := s.watch("busy")
	return growthtest.Measure(synctest.Wait, func() {
		s.write("busy", "a")
		<-events
		time.Sleep(2 * maxWatchPause)
	})
}

func TestAQuietWatchKeepsUpWithOtherNamespaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newWatchedSecrets(t)
		events := s.watch("quiet")
		for _, want := range []watch.EventType{watch.Bookmark, watch.Added} {
			for range 300 {
				s.write("busy", "a")
			}
			s.hub.Compact(s.hub.Seq())
			if want == watch.Added {
				s.write("quiet", "a")
			}
			e := <-events
			if e.Type != want {
				t.Fatalf("got %s %v, want %s", e.Type, e.Object, want)
			}
			if want == watch.Bookmark && e.Object.(*core.Secret).ResourceVersion != fmt.Sprint(s.hub.Seq()) {
				t.Errorf("got the bookmark %v, want version %d", e.Object, s.hub.Seq())
			}
		}
	})
}

func TestWriteCostDoesNotGrowWithWatchers(t *testing.T) {
	growthtest.Flat(t, 50, func(watchers int) (cost growthtest.Cost) {
		synctest.Test(t, func(t *testing.T) {
			s := newWatchedSecrets(t)
			for i := range watchers {
				s.watch(fmt.Sprint("quiet-", i))
			}
			cost = s.writeCost()
		})
		return cost
	})
}

func TestWriteCostDoesNotGrowWithSecrets(t *testing.T) {
	growthtest.Flat(t, 400, func(secrets int) (cost growthtest.Cost) {
		synctest.Test(t, func(t *testing.T) {
			s := newWatchedSecrets(t)
			for i := range secrets {
				s.write("busy", fmt.Sprint(i))
			}
			cost = s.writeCost()
		})
		return cost
	})
}
