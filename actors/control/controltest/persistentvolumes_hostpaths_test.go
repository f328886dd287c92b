package controltest_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/persistent"
)

// runWithHostPath calls body with w.volume set to the record of /srv/shop/db on node b. The PVC has no backups.
func runWithHostPath(t *testing.T, body func(*volumeWorld)) {
	runWithDisks(t, map[string]string{"backupSchedule": "never"}, func(w *volumeWorld) {
		record := persistent.NewHostPathRecord(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default"}}, persistent.HostPathName("shop", "db"), "b")
		record.OwnerReferences = nil
		persistent.SetHostPath(record, &persistent.HostPath{Project: "shop", Base: "/srv/shop", Path: "db", Mounts: []string{"/srv/shop/db"}})
		w.volume = api.KeyOf(w.Put(record))
		body(w)
	})
}

func (w *volumeWorld) putHostPod(name, source string, mount corev1.VolumeMount) *corev1.Pod {
	mount.Name, mount.MountPath = "v", "/data"
	return w.Create(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{composelabels.ManagedBy: composelabels.Manager}},
		Spec: corev1.PodSpec{
			NodeName: "b", Containers: []corev1.Container{{Name: "c", Image: "db", VolumeMounts: []corev1.VolumeMount{mount}}},
			Volumes: []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: source}}}},
		},
	}).(*corev1.Pod)
}

func (w *volumeWorld) expectVolumeWhy(want string) {
	w.T.Helper()
	if explanation := w.Why(w.volume); !strings.Contains(explanation, want) {
		w.T.Errorf("want %q in: %s", want, explanation)
	}
}

func TestAHostPathIsBackedUpDailyWhileItsWritersPause(t *testing.T) {
	t.Parallel()
	runWithHostPath(t, func(w *volumeWorld) {
		writer := w.putHostPod("writer", "/srv/shop/db", corev1.VolumeMount{})
		w.putHostPod("reader", "/srv/shop/db", corev1.VolumeMount{ReadOnly: true})
		w.putHostPod("neighbour", "/srv/shop/db2", corev1.VolumeMount{})
		inside := api.KeyOf(w.Create(repository("default", "b:/srv/shop/db/backups")))
		w.Advance(time.Second)
		w.expectVolumeWhy("contains a backup repository")

		controltest.Update(w.World, inside, func(s *corev1.Secret) { s.Data[persistent.Location] = []byte("b:/backups") })
		w.Advance(25 * time.Hour)
		var folder string
		w.locked(func() {
			if len(w.requests) == 0 {
				t.Fatal("a day has passed without a backup")
			}
			r := w.requests[0]
			if folder = r.To.GetFolder(); r.HostPath.GetPath() != "db" || !slices.Equal(r.Writers, []string{string(writer.UID)}) || !r.To.Root.Automatic {
				t.Errorf("got %v, want an automatic backup of db that pauses only the writer", r)
			}
		})
		if want := "/backups/default/_shop.db"; folder != want {
			t.Errorf("the backup is in %s, want %s", folder, want)
		}
		w.expectVolumeWhy("the last successful backup")
	})
}

func TestAHostPathIsOnlyBackedUpAndRestored(t *testing.T) {
	t.Parallel()
	runWithHostPath(t, func(w *volumeWorld) {
		w.Create(repository("default", "a:/backups"))
		for want, r := range map[string]persistent.Request{
			"can only be backed up and restored": {Verb: persistent.Move, Node: "c"},
			"only from its own backups":          {Verb: persistent.Restore, Of: "default/data"},
			"stay on node b":                     {Verb: persistent.Restore, Node: "c"},
		} {
			if got := w.request(r); !strings.Contains(got, want) {
				t.Errorf("%+v: got the error %q, want %q", r, got, want)
			}
		}
		if s := w.status(); s.Node != "b" || len(s.Waste)+len(s.Former) > 0 {
			t.Errorf("a refused request has changed the record: %+v", s)
		}
	})
}

func TestTheMissingFilesOfARemovedProjectAreNoFailure(t *testing.T) {
	t.Parallel()
	runWithHostPath(t, func(w *volumeWorld) {
		w.Create(repository("default", "b:/backups"))
		w.locked(func() { w.backupError = status.Error(codes.NotFound, "/srv/shop/db does not exist") })
		w.updateVolume(func(v *corev1.PersistentVolume) { v.Annotations["troupe.sh/backup-schedule"] = "@every 1m" })
		w.Advance(90 * time.Second)
		w.expectAttempts(1)
		if s := w.status(); s.Trouble != "" || !s.BackedUp.IsZero() {
			t.Errorf("want neither a failure nor a backup, got %+v", s)
		}
	})
}
