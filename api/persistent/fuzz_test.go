package persistent_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
)

// Tenants write these annotations, and the volume's actor reads what admission accepted.
func FuzzAnnotations(f *testing.F) {
	for _, seed := range []string{"", "7", "20s", "never", "@every 1m", "TZ=UTC 30 2 * * *", "TZ=", `["a", "b"]`, "[ -e x ]"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, name := range []string{"copy-schedule", "copy-to", "failover-after", "failover-max-age", "backup-schedule", "backup-to", "backup-keep", "longest-pause", "before-backup", "backup-container"} {
			meta := metav1.ObjectMeta{Annotations: map[string]string{"troupe.sh/" + name: text}}
			persistent.Check(&corev1.Pod{ObjectMeta: meta, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c"}}}})
			if len(persistent.Check(&corev1.PersistentVolumeClaim{ObjectMeta: meta})) > 0 {
				continue
			}
			o, err := persistent.OptionsOf(nil, meta.Annotations)
			if err != nil || o.BackupKeep < 1 || o.LongestPause < 0 || strings.Contains(o.BackupTo+o.CopyTo, "/") {
				t.Errorf("%s=%q was accepted: %+v, %v", name, text, o, err)
			}
			if now := time.Unix(0, 0); o.BackupSchedule != nil && !o.BackupSchedule.Next(now).After(now) {
				t.Errorf("the schedule %q does not advance", text)
			}
		}
	})
}

// Whatever the location is, the backups of a PVC must stay below its own name.
func FuzzRepositoryLocation(f *testing.F) {
	for _, seed := range []string{"n1:/backups", "n1:/../x/", "s3:https://example.com/bucket/a/..", "s3:http://[::1]:9/b", ":"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, location string) {
		r, _, err := persistent.RepositoryOf(&corev1.Secret{Data: map[string][]byte{
			persistent.Location: []byte(location), persistent.Key: {'k'}, persistent.AccessKey: {'a'}, persistent.SecretKey: {'s'},
		}}, "team/data")
		if err == nil && !strings.HasSuffix(r.GetFolder(), "/team/data") && !strings.HasSuffix("/"+r.GetBucket().GetPrefix(), "/team/data/") {
			t.Errorf("%q leads to %v", location, r)
		}
	})
}
