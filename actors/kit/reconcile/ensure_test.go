package reconcile_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

var settingsKey = journal.Key[*corev1.ConfigMap]("default", "settings")

func settings(data map[string]string) *corev1.ConfigMap {
	return &corev1.ConfigMap{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"},
		ObjectMeta: metav1.ObjectMeta{Namespace: settingsKey.Namespace, Name: settingsKey.Name},
		Data:       data,
	}
}

func replicaWith(t *testing.T, o api.Object) *journal.State {
	t.Helper()
	value, err := api.Encode(o)
	if err != nil {
		t.Fatal(err)
	}
	empty := journal.NewState(api.Decode)
	replica, err := empty.Apply(1, journal.Entry{
		Epoch:   journal.Epoch{Incarnation: 1, Term: 1},
		Base:    empty.Seq(),
		Changes: []journal.Change{{Key: api.KeyOf(o), Value: value}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return replica
}

func TestEnsureCreatesAMissingObject(t *testing.T) {
	data := map[string]string{"mode": "new"}
	got := reconcile.Ensure(journal.NewState(api.Decode), settingsKey, func(m *corev1.ConfigMap) { m.Data = data })
	want := []command.Change{{Op: command.Create, Key: settingsKey, Object: settings(data)}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("changes (-want +got):\n%s", diff)
	}
}

func TestEnsureUpdatesACopyWithPreconditions(t *testing.T) {
	original := settings(map[string]string{"mode": "old", "other": "kept"})
	original.UID = "first"
	replica := replicaWith(t, original)

	got := reconcile.Ensure(replica, settingsKey, func(m *corev1.ConfigMap) { m.Data["mode"] = "new" })

	stored := journal.MustLookup[*corev1.ConfigMap](replica, settingsKey)
	if mode := stored.Data["mode"]; mode != "old" {
		t.Errorf("the replica's object has mode %q, want it unchanged", mode)
	}
	updated := stored.DeepCopy()
	updated.Data = map[string]string{"mode": "new", "other": "kept"}
	want := []command.Change{{Op: command.Update, Key: settingsKey, Object: updated, UID: "first", Version: replica.Seq()}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("changes (-want +got):\n%s", diff)
	}
}

func TestEnsureLeavesACurrentObjectAlone(t *testing.T) {
	for _, data := range []map[string]string{{"mode": "old"}, {}} { // an empty map is decoded as nil
		replica := replicaWith(t, settings(data))
		if got := reconcile.Ensure(replica, settingsKey, func(m *corev1.ConfigMap) { m.Data = data }); len(got) > 0 {
			t.Errorf("data %v: got the changes %v, want none", data, got)
		}
	}
}
