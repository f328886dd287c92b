package garbage

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
)

// The collector sees each object twice: in its initial scan and as a change. The scan caches nothing.
func TestTheCollectorDecodesOnlyWhatItMayCollect(t *testing.T) {
	owned := metav1.ObjectMeta{OwnerReferences: []metav1.OwnerReference{{UID: "1"}}}
	terminating := func(finalizer string) metav1.ObjectMeta {
		return metav1.ObjectMeta{DeletionTimestamp: new(metav1.Now()), Finalizers: []string{finalizer}}
	}
	for name, c := range map[string]struct {
		object          api.Object
		decodes, queued int
	}{
		"no owner":            {&corev1.ConfigMap{}, 0, 0},
		"a Secret":            {&corev1.Secret{}, 2, 0},
		"an owner":            {&corev1.ConfigMap{ObjectMeta: owned}, 2, 1},
		"foreground deletion": {&corev1.ConfigMap{ObjectMeta: terminating(metav1.FinalizerDeleteDependents)}, 2, 1},
		"orphan deletion":     {&corev1.ConfigMap{ObjectMeta: terminating(metav1.FinalizerOrphanDependents)}, 2, 1},
	} {
		t.Run(name, func(t *testing.T) {
			decodes := 0
			empty := journal.NewState(func(key api.Key, value []byte, seq uint64) (api.Object, error) {
				decodes++
				return api.Decode(key, value, seq)
			})
			c.object.SetNamespace("a")
			c.object.SetName("b")
			change := journal.Change{Key: api.KeyOf(c.object), Value: must.Get(api.Encode(c.object))(t), Index: api.Indexes(c.object)}
			hub := journal.NewHub(must.Get(empty.Amended([]journal.Change{change}))(t))
			record, _ := hub.Get(change.Key)

			s := &state{hub: hub, now: time.Now}
			s.Reset()
			if len(s.dirty) != c.queued {
				t.Errorf("the scan queued %d objects, want %d", len(s.dirty), c.queued)
			}
			clear(s.dirty)
			s.Changed([]journal.Changed{{New: record}})
			if len(s.dirty) != c.queued {
				t.Errorf("the change queued %d objects, want %d", len(s.dirty), c.queued)
			}
			if decodes != c.decodes {
				t.Errorf("got %d decodes, want %d", decodes, c.decodes)
			}
		})
	}
}
