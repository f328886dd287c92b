package keptvolumes_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/apiserver/keptvolumes"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
)

// The namespace shop, with the UID "present", was created on day 10.

func day(n int) time.Time { return time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC) }

// released returns the volume of a PVC that was created and deleted on a day.
func released(name, claim string, deleted int, s persistent.Status) *corev1.PersistentVolume {
	s.Place = persistent.Place{Node: "n1", Disk: name}
	pv := persistent.With(&corev1.PersistentVolume{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "PersistentVolume"},
		ObjectMeta: persistent.Meta(name),
		Spec:       corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{Namespace: "shop", Name: claim, UID: types.UID(name)}},
		Status:     corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, LastPhaseTransitionTime: &metav1.Time{Time: day(deleted)}},
	}, s)
	pv.CreationTimestamp.Time = day(deleted)
	return pv
}

func claimOf(name, volume string, uid types.UID) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "PersistentVolumeClaim"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: uid},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: volume},
	}
}

// bound returns a PVC with its volume, and the other objects.
func bound(claim string, undeleted persistent.Undeletion, others ...api.Object) []api.Object {
	pv := released("live", claim, 20, persistent.Status{NamespaceUID: "present", Undeleted: undeleted})
	pv.Status.Phase = corev1.VolumeBound
	return append(others, pv, claimOf(claim, "live", "live"))
}

func TestWhoSeesKeptDataAndWhichIsRecoveredByDefault(t *testing.T) {
	t.Parallel()
	present, previous, first := persistent.Status{NamespaceUID: "present"}, persistent.Status{NamespaceUID: "previous"}, persistent.Status{NamespaceUID: "first"}
	replaced := persistent.Status{NamespaceUID: "present", Kept: persistent.Kept{Reason: persistent.ReplacedByUndelete, Time: day(15)}}
	configuration := persistent.Status{NamespaceUID: "present", Annotations: map[string]string{persistent.CopyRecordAnnotation: "a/b"}}
	files := persistent.Status{NamespaceUID: "unknown", Kept: persistent.Kept{Reason: persistent.ContainerFiles, Time: day(15)}}
	unreleased := released("a", "db", 11, present)
	unreleased.Status.Phase = corev1.VolumeBound
	// The results are the volumes, newest first. A star marks the last deletions.
	for name, c := range map[string]struct {
		objects       []api.Object
		admin, tenant string
	}{
		"only the newest deletion of each PVC": {
			[]api.Object{released("a", "db", 11, present), released("b", "db", 12, present), released("c", "log", 11, present)}, "b* a c*", "b* a c*",
		},
		"a volume that is not released yet":      {[]api.Object{unreleased}, "a*", "a*"},
		"the app has started on an empty volume": {bound("db", persistent.Undeletion{}, released("a", "db", 11, present)), "a*", "a*"},
		"nothing after an undelete": {
			bound("db", persistent.Undeletion{Deleted: day(12), NamespaceUID: "present"}, released("a", "db", 11, present), released("b", "db", 15, replaced)), "b a", "b a",
		},
		"no old configuration over new":   {bound("conf", persistent.Undeletion{}, released("a", "conf", 11, configuration)), "a", "a"},
		"data that is not kept":           {[]api.Object{released("a", "db", 11, persistent.Status{Parameters: map[string]string{"keepDeleted": "0"}})}, "", ""},
		"the UID decides, not the date":   {[]api.Object{released("a", "db", 11, previous), released("b", "log", 9, present)}, "a* b*", "b*"},
		"without a UID, the date decides": {[]api.Object{released("a", "db", 9, persistent.Status{}), released("b", "log", 11, persistent.Status{})}, "b* a*", "b*"},
		"a PVC that names the volume":     {[]api.Object{released("a", "db", 9, previous), claimOf("db", "a", "new")}, "a*", ""},
		"a container's files are no PVC":  {[]api.Object{released("a", "db", 9, previous), released("b", "pod.app", 15, files)}, "b a*", ""},
		"files that have lost their UID":  {[]api.Object{released("files-1", "pod.app", 15, persistent.Status{})}, "files-1", ""},
		"only the last deleted namespace": {[]api.Object{released("a", "db", 9, previous), released("b", "log", 5, first)}, "a* b", ""},
		"not even after its recovery":     {bound("db", persistent.Undeletion{Deleted: day(9), NamespaceUID: "previous"}, released("b", "log", 5, first)), "b", ""},
	} {
		namespace := &corev1.Namespace{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"},
			ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "present", CreationTimestamp: metav1.Time{Time: day(10)}},
		}
		entry := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
		for _, o := range append(c.objects, namespace) {
			entry.Changes = append(entry.Changes, journal.Change{Key: api.KeyOf(o), Value: must.Get(api.Encode(o))(t)})
		}
		state := must.Get(journal.NewState(api.Decode).Apply(1, entry))(t)
		for admin, want := range map[bool]string{true: c.admin, false: c.tenant} {
			var got []string
			for _, v := range keptvolumes.Find(state, keptvolumes.Query{Namespace: "shop", Admin: admin, Now: day(30)}) {
				got = append(got, v.PV.Name+map[bool]string{true: "*"}[v.LastDeletion])
			}
			if strings.Join(got, " ") != want {
				t.Errorf("%s, admin=%t: got %q, want %q", name, admin, got, want)
			}
		}
	}
}
