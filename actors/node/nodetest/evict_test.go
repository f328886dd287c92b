package nodetest_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/host"
)

// Under disk pressure, only the pod that has written 20 GiB is evicted, and it stays so after an agent restart. "c#0"
// is container c without restarts. The fake host's disk has 100 GiB. Pressure begins below 10 GiB free, and is checked
// every 10 s.
func TestAPodThatFillsTheDiskIsEvicted(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.ChangeHost(func(h *host.Facts) { h.StorageFree = 21 << 30 })
		w.Advance(15 * time.Second)
		w.Runtime.AddImage("hog:1", fake.Behaviour{Written: 20 << 30})
		hog := nodetest.Pod("hog")
		hog.Spec.Containers[0].Image = "hog:1"
		w.Make(hog)
		w.Make(nodetest.Pod("small"))
		w.Want("hog", "Running, c#0 running ready")
		w.Want("small", "Running, c#0 running ready")
		w.ChangeHost(func(h *host.Facts) { h.StorageFree = 1 << 30 })
		w.Advance(15 * time.Second)
		w.ChangeHost(func(h *host.Facts) { h.StorageFree = 21 << 30 })
		w.Advance(time.Minute)
		s := w.Pod("hog").Status
		if s.Phase != corev1.PodFailed || s.Reason != api.ReasonEvicted || !strings.Contains(s.Message, "Container c was using 20Gi") {
			t.Errorf("the one that fills the disk is %s (%s): %s", s.Phase, s.Reason, s.Message)
		}
		if all := w.Containers(); len(all) != 1 || all[0].Pod.Name != "small" {
			t.Errorf("got the containers %+v, want only small's", all)
		}
		if got := w.Events("hog"); !strings.Contains(got, "Evicted") {
			t.Errorf("events: %s", got)
		}
		w.Want("small", "Running, c#0 running ready")
		w.RestartAgent()
		w.Advance(10 * time.Second)
		if s := w.Pod("hog").Status; s.Reason != api.ReasonEvicted {
			t.Errorf("after a restart: got %+v, want Evicted", s)
		}
		w.DeletePod("hog", 0)
		w.Advance(time.Second)
		if w.Pod("hog") != nil {
			t.Error("the evicted pod cannot be deleted")
		}
	})
}
