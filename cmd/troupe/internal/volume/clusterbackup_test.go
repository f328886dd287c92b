package volume

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/must"
)

// planWithUSB plans the PVC shop/NAME in a cluster whose only repository is usb, at a:/usb.
func planWithUSB(name, defaultRepository string, status persistent.Status, annotations map[string]string) volumePlan {
	usb := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: persistent.RepositoryPrefix + "usb"}, Data: map[string][]byte{persistent.Location: []byte("a:/usb")}}
	pvc := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, Annotations: annotations}}
	pvc.Spec.VolumeName, pvc.Status.Phase = "pv-"+name, corev1.ClaimBound
	pv := persistent.With(&corev1.PersistentVolume{ObjectMeta: persistent.Meta(pvc.Spec.VolumeName)}, status)
	return planVolume(pvc, pv, defaultRepository, persistent.RepositoriesIn([]*corev1.Secret{usb}))
}

func backedUpTo(location string) persistent.Status {
	at := time.Date(2027, 1, 9, 12, 0, 0, 0, time.Local)
	return persistent.Status{BackedUp: at, Backups: []persistent.BackupRecord{{Repository: "usb", Location: location, Time: at}}}
}

var neverBackedUp = map[string]string{"troupe.sh/backup-schedule": "never"}

func TestClusterBackupSelectsVolumesAndRepositories(t *testing.T) {
	for name, c := range map[string]struct {
		plan       volumePlan
		leftOut    bool
		repository string
	}{
		"nothing is set":         {plan: planWithUSB("a", "usb", persistent.Status{}, nil)},
		"never":                  {plan: planWithUSB("a", "usb", backedUpTo("a:/usb"), neverBackedUp), leftOut: true},
		"never in its class":     {plan: planWithUSB("a", "usb", persistent.Status{Parameters: map[string]string{"backupSchedule": "never"}}, nil), leftOut: true},
		"no repository, to fail": {plan: planWithUSB("a", "", persistent.Status{}, nil)},
		"only a manual backup":   {plan: planWithUSB("a", "", backedUpTo("a:/usb"), nil), repository: "usb"},
	} {
		if (c.plan.leftOut != "") != c.leftOut || c.plan.isOptional != c.leftOut || c.plan.repository != c.repository {
			t.Errorf("%s: got %+v, want left out: %t, repository %q", name, c.plan, c.leftOut, c.repository)
		}
	}
}

func podWithHostPath(namespace, node, path string, readOnly bool) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace}, Spec: corev1.PodSpec{
		NodeName:   node,
		Containers: []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "v", ReadOnly: readOnly}}}},
		Volumes:    []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}}},
	}}
}

func TestANewRepositoryReportsWhatItReceivesAndWhatIsLeftOut(t *testing.T) {
	plan := backupPlan{
		kept: 12,
		volumes: []volumePlan{
			planWithUSB("db", "usb", persistent.Status{}, nil),
			planWithUSB("files", "usb", persistent.Status{}, map[string]string{"troupe.sh/backup-schedule": "@hourly"}),
			planWithUSB("cache", "usb", backedUpTo("a:/usb"), neverBackedUp),
			planWithUSB("moved", "usb", backedUpTo("a:/earlier"), neverBackedUp),
		},
		hostPaths: hostPathsOf([]*corev1.Pod{
			podWithHostPath("shop", "b", "/srv/media", false),
			podWithHostPath("shop", "a", "/srv/media/", false),
			podWithHostPath("shop", "a", "/etc/localtime", true),
			podWithHostPath("shop", "a", "/var/run/app.sock", false),
			podWithHostPath("kube-system", "a", "/opt/cni", false),
			podWithHostPath("kube-system", "a", "/etc/cni", false),
		}),
	}
	var out strings.Builder
	must.Succeed(t, repositoryReport{name: "usb", defaultRepository: "usb", plan: plan, used: map[string]int64{"pv-db": 20 << 30, "pv-files": 10 << 30, "pv-cache": 1 << 30}}.print(&out))
	const want = `Each local PVC is backed up to it daily, unless its annotation troupe.sh/backup-schedule or its StorageClass says otherwise.
DATA             USED   SCHEDULE
PVC shop/db      20Gi   daily at 08:00 UTC
PVC shop/files   10Gi   @hourly
That is about 30Gi before compression. To back up everything now, run "troupe backup".
Note: the kept data of deleted or replaced volumes (12) is left out: "troupe volume ls -A" lists it
Note: the host paths of kube-system are left out: /etc/cni, /opt/cni
Note: host path /srv/media on a, b is left out: pods in namespace shop write to it, and it is not backed up
Note: PVC shop/cache is left out: its backup schedule is "never"; its last backup is from 2027-01-09 12:00:00
Note: PVC shop/moved is left out: its backup schedule is "never"; Troupe has no backup of it
`
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}
