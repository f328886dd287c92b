package rules

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
)

// The advice deletes data, so each command must fit the role of the disk.
func TestAdviceForAVolumeOnAFullDisk(t *testing.T) {
	volume := func(phase corev1.PersistentVolumePhase) *corev1.PersistentVolume {
		pv := &corev1.PersistentVolume{ObjectMeta: persistent.Meta("v")}
		pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop", Name: "data"}
		pv.Status.Phase = phase
		return persistent.With(pv, persistent.Status{Place: persistent.Place{Node: "n1", Disk: "current"}, Copy: persistent.Place{Node: "n2", Disk: "copy"}})
	}
	for _, c := range []struct {
		node, disk string
		pv         *corev1.PersistentVolume
		want       string
	}{
		{"n1", "current", volume(corev1.VolumeBound), "troupe volume rm-files -n shop data PATH"},
		{"n1", "current", volume(corev1.VolumeReleased), "troupe delete pv v"},
		{"n2", "copy", volume(corev1.VolumeBound), "copy-schedule=never"},
		{"n2", "next", volume(corev1.VolumeBound), "in progress"},
		{"n1", "lost", nil, "troupe volume rm-orphan n1/lost"},
	} {
		consumer := why.Relate(why.Done("takes 1Gi"), api.Key{Name: c.disk})
		if got := volumeSpaceAdvice(c.node, consumer, c.pv); !strings.Contains(got, c.want) {
			t.Errorf("disk %s: got %q, want %q in it", c.disk, got, c.want)
		}
	}
}
