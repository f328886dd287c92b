package pods

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/internal/workload"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The paths are those of hostFiles. A pod that waits has one Event, which names the old pod. Other pods have none.
func TestAReplacementWaitsOnlyForHostPathsWithData(t *testing.T) {
	ready := func(*corev1.Pod) {}
	unready := func(p *corev1.Pod) { p.Status.Conditions = nil }
	for _, c := range []struct {
		name, source, subPath, target string
		editSibling                   func(*corev1.Pod) // nil: there is no sibling
		optOut, waits                 bool
	}{
		{name: "a file below /etc", source: "/etc/localtime", target: "/etc/localtime"},
		{name: "a file as a subPath", source: "/etc", subPath: "localtime", target: "/etc/localtime"},
		{name: "a socket", source: "/run/app.sock", target: "/app.sock"},
		{name: "a character device", source: "/dev/ttyUSB0", target: "/dev/ttyUSB0"},
		{name: "a block device", source: "/dev/sdb", target: "/dev/sdb", waits: true},
		{name: "a database file", source: "/srv/app.db", target: "/app.db", waits: true},
		{name: "a database file with a ready sibling", source: "/srv/app.db", target: "/app.db", editSibling: ready, waits: true},
		{name: "a directory below /etc", source: "/srv/uploads", target: "/etc/app", waits: true},
		{name: "a directory with a ready sibling", source: "/srv/uploads", target: "/data", editSibling: ready},
		{name: "a directory with an unready sibling", source: "/srv/uploads", target: "/data", editSibling: unready, waits: true},
		{name: "a path that cannot be examined", source: "/missing", target: "/etc/app.conf", waits: true},
		{name: "opted out", source: "/srv/uploads", target: "/data", optOut: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			replica := func(name string) *corev1.Pod {
				p := database(name)
				p.Spec.Volumes[0].HostPath.Path = c.source
				p.Spec.Containers[0].VolumeMounts[0] = corev1.VolumeMount{Name: "data", SubPath: c.subPath, MountPath: c.target}
				return p
			}
			running := func(name string) *corev1.Pod {
				p := replica(name)
				p.Status = corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
				return p
			}
			existing := []*corev1.Pod{running("old")}
			existing[0].DeletionTimestamp = new(metav1.Unix(60, 0))
			if c.editSibling != nil {
				existing = append(existing, running("sibling"))
				c.editSibling(existing[1])
			}
			replacement := replica("new")
			if c.optOut {
				replacement.Annotations = map[string]string{workload.WaitAnnotation: "false"}
			}
			run(t, nodeWithCPUs("1"), existing, func(n *testNode) {
				n.finishListing()
				n.change(feed.Change{Pod: replacement})
				n.hello("new", 1)
				if !c.optOut {
					n.finishListing() // which follows the examination of the path
				}
				if !c.waits {
					expectOne[pod.Keep](n, "new")
					if got := n.takeEvents(); len(got) > 0 {
						t.Errorf("got the Events %q, want none", got)
					}
					return
				}
				n.startListing()
				n.finishListing()
				n.expectNothing("new", "while the old pod stops")
				if got := n.takeEvents(); len(got) != 1 || !strings.HasSuffix(got[0], "pod old can still use its host path "+c.source) {
					t.Errorf("got the Events %q, want one that names the old pod and the path", got)
				}
			})
		})
	}
}

func TestTheWaitForADirectoryEndsWhenASiblingBecomesReady(t *testing.T) {
	replica := func(name string) *corev1.Pod {
		p := database(name)
		p.Spec.Volumes[0].HostPath.Path = "/srv/uploads"
		return p
	}
	old, sibling := replica("old"), replica("sibling")
	old.DeletionTimestamp = new(metav1.Unix(60, 0))
	run(t, nodeWithCPUs("1"), []*corev1.Pod{old, sibling}, func(n *testNode) {
		n.finishListing()
		n.change(feed.Change{Pod: replica("new")})
		n.hello("new", 1)
		n.finishListing()
		n.expectNothing("new", "while its sibling is not ready")

		ready := sibling.DeepCopy()
		ready.ResourceVersion = "100"
		ready.Status = corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
		n.change(feed.Change{Pod: ready})
		n.finishListing()
		expectOne[pod.Keep](n, "new")
	})
}

// takeEvents returns the message of each Event in the next commit, once per occurrence.
func (n *testNode) takeEvents() (messages []string) {
	n.Advance(time.Second)
	for _, c := range n.takeCommit() {
		if e, ok := c.Object.(*corev1.Event); ok {
			messages = append(messages, slices.Repeat([]string{e.Message}, int(e.Count))...)
		}
	}
	return messages
}
