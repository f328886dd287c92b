package persistent_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
)

func TestOptions(t *testing.T) {
	o, err := persistent.OptionsOf(
		map[string]string{"keepDeleted": "30d", "backupKeep": "3", "copySchedule": "@hourly"},
		map[string]string{"troupe.sh/backup-keep": " 14\r\n", "troupe.sh/copy-schedule": "never", "troupe.sh/backup-schedule": "30 2 * * *"})
	if err != nil || o.KeepDeleted != 30*24*time.Hour || o.BackupKeep != 14 || o.CopySchedule != nil || o.BackupSchedule.Next(time.Unix(0, 0).UTC()).Unix() != 9000 {
		t.Errorf("%+v, %v", o, err)
	}
	for _, wrong := range []string{
		"thin=maybe", "keepDeleted=7", "keepDeleted=-1h", "backupKeep=0", "backupTo=/srv", "backupSchedule=", "backupSchedule=0 0 30 2 *", "copySchedule=TZ=UTC", "type=gp3",
	} {
		key, value, _ := strings.Cut(wrong, "=")
		if _, err := persistent.OptionsOf(map[string]string{key: value}, nil); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("%s: %v", wrong, err)
		}
	}
}

func TestLocations(t *testing.T) {
	for location, want := range map[string]string{
		"n1:/srv/a b:c/":               "n1 /srv/a b:c/ns/data",
		"s3:/srv":                      "s3 /srv/ns/data",
		"s3:https://host:9000/bucket":  "host:9000 bucket ns/data/",
		"s3:http://host/bucket/a/b/\n": "host bucket a/b/ns/data/",
		"s3://bucket":                  "",
		"s3:https://host":              "",
		"s3:https://me:pw@host/bucket": "",
		"https://host/bucket":          "",
		"backups":                      "",
	} {
		r, node, err := persistent.RepositoryOf(&corev1.Secret{Data: map[string][]byte{
			persistent.Location: []byte(location), persistent.Key: {'k'}, persistent.AccessKey: {'a'}, persistent.SecretKey: {'s'},
		}}, "../ns/data")
		b := r.GetBucket()
		if got := strings.TrimSpace(fmt.Sprintln(node, r.GetFolder(), b.GetEndpoint(), b.GetName(), b.GetPrefix())); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: %q, %v; want %q", location, got, err, want)
		}
	}
}

func TestCommandsAreLinesOrWords(t *testing.T) {
	for text, want := range map[string]string{
		`sync`: "sh|-c|sync", `[ -e /a ] && sync`: "sh|-c|[ -e /a ] && sync", `[ "$A" ] && sync`: `sh|-c|[ "$A" ] && sync`,
		`["a", "b c"]`: "a|b c", `[ "a", "b" ]`: "a|b", `[ "sync" ]`: "sync", `['a', 'b']`: "",
	} {
		h, errs := persistent.HookOf(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{"troupe.sh/before-backup": text}}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c"}}},
		})
		if got := strings.Join(h.GetBefore(), "|"); got != want || (len(errs) > 0) != (want == "") {
			t.Errorf("%s: %q, %v", text, got, errs)
		}
	}
}
