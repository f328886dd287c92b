package rights_test

import (
	"errors"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/rights"
)

// withUndecodable returns s with a value for o that cannot be decoded.
func withUndecodable(t *testing.T, s *journal.State, o api.Object) *journal.State {
	t.Helper()
	damaged, err := s.Amended([]journal.Change{{Key: api.KeyOf(o), Value: []byte("not protobuf"), Index: api.Indexes(o)}})
	if err != nil {
		t.Fatal(err)
	}
	return damaged
}

func TestAnUndecodableObjectGrantsANodeNothing(t *testing.T) {
	self := node("n1", id1)
	mine := pod("mine", "n1", mounts("a"), func(p *corev1.Pod) {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{VolumeSource: source})
	})
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data"},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: "disk"},
	}
	volume := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "disk"},
		Spec:       corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{UID: "data"}},
	}
	attachment := &storagev1.VolumeAttachment{ObjectMeta: metav1.ObjectMeta{Name: "disk"}, Spec: storagev1.VolumeAttachmentSpec{NodeName: "n1"}}
	podEvent := event("mine", "n1", ofMine)
	intact := state(t, self, mine, claim, volume, attachment, podEvent)

	type request func(*journal.State) (allowed bool)
	read := func(key api.Key) request {
		return func(s *journal.State) bool { return rights.Read(s, n1, key) == nil }
	}
	write := func(op command.Op, o api.Object) request {
		return func(s *journal.State) bool { return rights.Write(s, n1, change(op, o)) == nil }
	}
	mount := func(o api.Object) request {
		return func(s *journal.State) bool { return rights.Mounts(s, "n1", "get", api.KeyOf(o), "") }
	}
	token := func(s *journal.State) bool {
		bound := &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: "mine", UID: "mine"}
		return rights.Token(s, "n1", "default", authenticationv1.TokenRequestSpec{BoundObjectRef: bound}, nil) == nil
	}
	for _, c := range []struct {
		name      string
		allowed   request
		dependsOn []api.Object
	}{
		{"read its pod", read(api.KeyOf(mine)), []api.Object{self, mine}},
		{"read its pod's Secret", read(journal.Key[*corev1.Secret]("default", "a")), []api.Object{self, mine}},
		{"write its pod's status", write(command.Status, mine), []api.Object{self, mine}},
		{"update its pod's Event", write(command.Update, podEvent), []api.Object{self, mine, podEvent}},
		{"read its pod's PersistentVolume", mount(volume), []api.Object{mine, claim, volume}},
		{"read its VolumeAttachment", mount(attachment), []api.Object{attachment}},
		{"request its pod's token", token, []api.Object{mine}},
	} {
		if !c.allowed(intact) {
			t.Errorf("the node cannot %s, although all objects are intact", c.name)
		}
		for _, o := range c.dependsOn {
			if c.allowed(withUndecodable(t, intact, o)) {
				t.Errorf("the node can %s, although %s is undecodable", c.name, api.KeyOf(o))
			}
		}
	}
}

func TestAnUndecodableNodeIsRejectedButNotReportedAsRemoved(t *testing.T) {
	err := rights.Known(withUndecodable(t, cluster(t), node("n1", id1)), n1)
	if err == nil || errors.Is(err, rights.ErrRemoved) {
		t.Errorf("Known = %v, want a decoding error", err)
	}
}
