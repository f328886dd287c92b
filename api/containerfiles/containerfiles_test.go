package containerfiles

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

func TestFilesAreKeptUnlessTheUserAskedForTheRemoval(t *testing.T) {
	type changes = []func(*corev1.Pod)
	with := func(kind corev1.PodConditionType) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: kind, Status: corev1.ConditionTrue})
		}
	}
	disrupted := with(corev1.DisruptionTarget)
	deleted := func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{} }
	rejected := func(p *corev1.Pod) { p.Status.Reason = "OutOfmemory" }
	ordinary := func(p *corev1.Pod) { p.Annotations = nil }
	for name, c := range map[string]struct {
		changes    changes
		gone, want bool
	}{
		"deleted by a user or a rollout":   {changes{deleted}, false, false},
		"force-deleted by a user":          {changes{deleted}, true, false},
		"finished":                         {nil, false, false},
		"preempted, drained or tainted":    {changes{disrupted, deleted}, false, true},
		"rejected after a reboot":          {changes{rejected}, false, true},
		"replaced while its node was down": {nil, true, true},
		"evicted for disk space":           {changes{disrupted, with(Discarded)}, true, false},
		"an ordinary pod":                  {changes{ordinary, disrupted}, true, false},
	} {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{dockercompat.KeepFilesAnnotation: "app"}}}
		for _, change := range c.changes {
			change(p)
		}
		if got := AreKept(p, c.gone); got != c.want {
			t.Errorf("%s: kept is %t, want %t", name, got, c.want)
		}
	}
}

func TestANodeCanListOnlyDisksOfContainers(t *testing.T) {
	valid := Record{Disk: DiskID("c", time.Unix(1, 0)), Namespace: "shop", Pod: "app-1", Container: "app"}
	ofAPVC, withAPath, withText := valid, valid, valid
	ofAPVC.Disk, withAPath.Namespace, withText.Container = "pvc-1", "other/data", "run this command"
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{Annotation: Encode([]Record{ofAPVC, withAPath, withText, valid})}}}
	if got := RecordsOf(n); len(got) != 1 || got[0].Disk != valid.Disk {
		t.Errorf("got %+v, want only the disk %s", got, valid.Disk)
	}
}

func TestTheLongestNamesGiveAValidClaimName(t *testing.T) {
	r := Record{Pod: strings.Repeat("a", 188) + "-" + strings.Repeat("b", 64), Container: strings.Repeat("c", 63)}
	if problems := validation.IsDNS1123Subdomain(r.ClaimName()); len(problems) > 0 {
		t.Errorf("%s: %v", r.ClaimName(), problems)
	}
}
