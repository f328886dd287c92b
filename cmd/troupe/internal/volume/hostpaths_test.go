package volume

import (
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
)

// shopRecords returns the records of ./db and of the files of the project in /srv/shop, on node.
func shopRecords(node string) []volumepolicy.HostRecord {
	var all []*corev1.PersistentVolume
	for name, h := range map[string]*persistent.HostPath{"db": {Path: "db"}, "files": {Path: ".", Files: []string{".env", "compose.yaml"}}} {
		h.Project, h.Base = "shop", "/srv/shop"
		v := persistent.NewHostPathRecord(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}}, persistent.HostPathName("shop", name), node)
		persistent.SetHostPath(v, h)
		all = append(all, v)
	}
	return volumepolicy.HostRecordsIn(all)
}

var shopMeta = metav1.ObjectMeta{
	Namespace: "shop", Labels: map[string]string{composelabels.Project: "shop"}, Annotations: map[string]string{composelabels.OriginAnnotation: "/srv/shop/compose.yaml"},
}

func TestAPathSelectsItsRecord(t *testing.T) {
	for path, want := range map[string]string{
		"/srv/shop/db": "_shop.db", "/srv/shop/.env": "_shop.files", "/srv/shop/db/table": "part of the backups of /srv/shop/db", "/srv/shop": "not part of",
	} {
		r, err := findHostPath(shopRecords("a"), path, "default")
		if err == nil && r.Name() != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v and the error %v, want %q", path, r.HostPath, err, want)
		}
	}
}

func TestTheMountsInsideAnUnrecordedProjectAreMissed(t *testing.T) {
	var deployments []*appsv1.Deployment
	for _, source := range []string{"/srv/shop/db", "/mnt/media"} {
		d := &appsv1.Deployment{ObjectMeta: shopMeta}
		d.Spec.Template.Spec = podWithHostPath("shop", "", source, false).Spec
		d.Spec.Template.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
			NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchFields: []corev1.NodeSelectorRequirement{{Operator: corev1.NodeSelectorOpIn, Values: []string{"a"}}}}},
		}}}
		deployments = append(deployments, d)
	}
	services := []*corev1.Service{{ObjectMeta: shopMeta}}
	if got, want := unrecordedMounts(nil, deployments, services), []unrecordedMount{{"/srv/shop/db", "a", "/srv/shop"}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := unrecordedMounts(shopRecords("a"), deployments, services); len(got) > 0 {
		t.Errorf("a recorded project misses %v", got)
	}
}

func TestADirectoryOnANewHostOfTheSameNameNeedsARestore(t *testing.T) {
	records := shopRecords("a")
	files, db := records[0], records[1]
	files.Volume.CreationTimestamp, db.Volume.CreationTimestamp = metav1.Unix(200, 0), metav1.Unix(200, 0)
	node := func(created int64) *corev1.Node {
		return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a", UID: "present", CreationTimestamp: metav1.Unix(created, 0)}}
	}
	for name, c := range map[string]struct {
		record  volumepolicy.HostRecord
		node    *corev1.Node
		filesOn string
		want    bool
	}{
		"the original node":      {db, node(100), "", false},
		"a new node":             {db, node(300), "", true},
		"restored to it":         {db, node(300), "present", false},
		"restored to a lost one": {db, node(300), "lost", true},
		"the Compose files":      {files, node(300), "", false},
	} {
		c.record.Volume.Annotations[filesOnAnnotation] = c.filesOn
		if got := isUnconfirmed(c.record, c.node); got != c.want {
			t.Errorf("%s: unconfirmed is %t, want %t", name, got, c.want)
		}
	}
}

func TestAFailedRestoreHoldsBackOnlyThePathsInItsDirectory(t *testing.T) {
	for d, want := range map[hostDirectory]bool{
		{"a", "/srv/shop"}: true, {"a", "/srv/shop/db"}: true, {"a", "/srv/shop2"}: false, {"b", "/srv/shop"}: false,
	} {
		if got := d.isIn(hostDirectory{"a", "/srv/shop"}); got != want {
			t.Errorf("%v is held back: %t, want %t", d, got, want)
		}
	}
}

func TestServicesMoveOnlyAfterAllTheirBackupsAreRestored(t *testing.T) {
	records, members := shopRecords("new"), map[string]bool{"new": true}
	records[1].Status.Node = "old"
	if node := restoredNode(records, &shopMeta, members); node != "new" {
		t.Errorf("a directory without backups keeps the services from moving: got %q", node)
	}
	records[1].Status.BackedUp = backedUpTo("a:/usb").BackedUp
	if node := restoredNode(records, &shopMeta, members); node != "" {
		t.Errorf("the services move to %s without their data", node)
	}
}
