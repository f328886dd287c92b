package controltest_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/containerfiles"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/must"
)

// The node was down while the namespace shop was deleted and created again, and reports a pod of each.
func TestReportedFilesBecomeKeptDataOfTheirOwnNamespace(t *testing.T) {
	controltest.RunWith(t, actors.ControlDeps{}, func(w *controltest.World) {
		record := func(pod string) containerfiles.Record {
			return containerfiles.Record{
				Disk: containerfiles.DiskID(pod, time.Time{}), Path: "/volumes/" + pod, Size: persistent.MinDiskSize,
				Namespace: "shop", Pod: pod, PodCreated: time.Now(), Container: "app",
			}
		}
		earlier := record("earlier")
		w.Advance(time.Minute)
		w.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}})
		present := record("present")
		report := containerfiles.Encode([]containerfiles.Record{earlier, present})
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a", Annotations: map[string]string{containerfiles.Annotation: report}}})
		w.Advance(time.Second)

		namespace := w.Get(api.Key{Resource: "namespaces", Name: "shop"}).(*corev1.Namespace)
		for _, r := range []containerfiles.Record{earlier, present} {
			pv := w.Get(api.Key{Resource: api.Volumes, Name: r.Disk}).(*corev1.PersistentVolume)
			status := must.Get(persistent.StatusOf(pv))(t)
			if persistent.ClaimOf(pv) != "shop/"+r.Pod+".app" || status.Node != "a" || persistent.KeptOf(pv, status, time.Now()).Reason != persistent.ContainerFiles {
				t.Errorf("got %s with %+v, want the files of %s on node a", persistent.ClaimOf(pv), status, r.Pod)
			}
			if hidden := persistent.IsOfEarlierNamespace(pv, status, namespace); hidden != (r.Pod == "earlier") {
				t.Errorf("the files of pod %s are hidden from tenants: %t", r.Pod, hidden)
			}
		}
		if told, leaked := w.Reasons("shop", "present"), w.Reasons("shop", "earlier"); !slices.Equal(told, []string{"FilesKept×1"}) || len(leaked) > 0 {
			t.Errorf("got the Events %v and %v, want FilesKept for only the present namespace's pod", told, leaked)
		}

		volume := api.Key{Resource: api.Volumes, Name: present.Disk}
		w.Must(command.Change{Op: command.Purge, Key: volume})
		controltest.Update(w, api.Key{Resource: "nodes", Name: "a"}, func(n *corev1.Node) { n.Labels = map[string]string{"any": "change"} })
		w.Advance(time.Second)
		if w.Get(volume) != nil {
			t.Error("an outdated report has brought back a deleted volume")
		}
	}, builtin.KeptFiles())
}
