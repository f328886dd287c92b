package apiserver

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestKeptDataNotesNameTheCommandsThatRecoverAndFreeTheData(t *testing.T) {
	t.Parallel()
	const remove, retain = corev1.PersistentVolumeReclaimDelete, corev1.PersistentVolumeReclaimRetain
	claim := &corev1.PersistentVolumeClaim{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "PersistentVolumeClaim"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "data", UID: "u"},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: "v"},
	}
	pv := persistent.With(&corev1.PersistentVolume{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "PersistentVolume"},
		ObjectMeta: persistent.Meta("v"),
		Spec:       corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{Namespace: "shop", Name: "data", UID: "u"}},
	}, persistent.Status{Place: persistent.Place{Node: "n1", Disk: "d"}})
	for _, c := range []struct {
		policy               corev1.PersistentVolumeReclaimPolicy
		resource, name, want string
	}{
		{remove, api.Claims, "data", "troupe delete pv v"},
		{retain, api.Claims, "data", `"troupe delete pv v", then "troupe volume rm-orphan n1/d"`},
		{remove, "namespaces", "shop", "troupe delete pv NAME"},
		{remove, "namespaces", "empty", ""},
		{remove, api.Claims, "data", `"troupe volume undelete -n shop data"`},
		{retain, api.Claims, "data", `"troupe volume undelete -n shop data"`},
		{remove, "namespaces", "shop", `"troupe volume undelete -n shop --all --earlier-namespace"`},
		{retain, api.Volumes, "v", "troupe volume rm-orphan n1/d"},
		{remove, api.Volumes, "v", ""},
	} {
		pv.Spec.PersistentVolumeReclaimPolicy = c.policy
		state := must.Get(journal.NewState(api.Decode).Replace(journal.Epoch{Incarnation: 1, Term: 1}, 2, []journal.Placed{
			{Seq: 1, Change: journal.Change{Key: api.KeyOf(claim), Value: must.Get(api.Encode(claim))(t)}},
			{Seq: 2, Change: journal.Change{Key: api.KeyOf(pv), Value: must.Get(api.Encode(pv))(t)}},
		}))(t)
		got := keptDataNote(journal.NewHub(state), &request.RequestInfo{Resource: c.resource, Namespace: "shop", Name: c.name})
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
