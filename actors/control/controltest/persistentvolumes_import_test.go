package controltest_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
)

// An import uploads data to a new disk (Job.Next), and then switches the volume to it. runWithDisks
// (persistentvolumes_test.go) starts a pod whose volume is on node b. A fake disk's data is a number. w.runPods
// checks that the pod sees w.written, and returns its node.
//
// The pod belongs to the ReplicationController db. runPods also removes terminating pods, and returns "" if no pod is
// scheduled. w.submit requests an operation, which is the status's Job while it runs and its Outcome afterwards.
// w.expectDisks counts the disks on all nodes.

func (w *volumeWorld) scale(replicas int32) {
	controltest.Update(w.World, api.Key{Resource: "replicationcontrollers", Namespace: "default", Name: "db"}, func(rc *corev1.ReplicationController) { rc.Spec.Replicas = &replicas })
	w.Advance(time.Second)
}

// upload changes the import's request as its server does.
func (w *volumeWorld) upload(change func(*persistent.Upload)) {
	w.updateVolume(func(v *corev1.PersistentVolume) {
		r := persistent.RequestOf(v)
		change(&r.Upload)
		persistent.Ask(v, *r)
	})
}

// beginImport returns when the volume waits for data, and a new pod waits for the volume.
func (w *volumeWorld) beginImport() {
	w.scale(0)
	w.submit(persistent.Import, "")
	if w.Advance(time.Second); w.status().Job.Next.Path != "" {
		w.T.Fatalf("the import did not wait for the terminating pod: %+v", w.status().Job)
	}
	w.runPods()
	w.scale(1)
	if s := w.status(); s.Job == nil || s.Job.Next.Path == "" || w.runPods() != "" {
		w.T.Fatalf("the import does not hold the volume: %+v", s)
	}
}

func TestImportIsRefusedWhileAPodRuns(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		w.submit(persistent.Import, "")
		w.Advance(time.Second)
		if s := w.status(); s.Job != nil || !strings.Contains(s.Outcome.Error, "uses the volume") || w.runPods() != "b" {
			t.Errorf("got %+v, want the import refused and the pod still on b", s)
		}
		w.expectDisks(1)
	})
}

func TestAbandonedImportLeavesTheOldData(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		w.beginImport()
		for range 5 {
			w.Advance(persistent.UploadTimeout / 2)
			w.upload(func(u *persistent.Upload) { u.Renewals++ })
		}
		if explanation := w.Why(claimKey); !strings.Contains(explanation, "has an import in progress") {
			t.Errorf("while it is renewed: %s", explanation)
		}
		w.Advance(persistent.UploadTimeout + 5*time.Second)
		if s := w.status(); s.Job != nil || !strings.Contains(s.Outcome.Error, "has stopped") || w.runPods() != "b" {
			t.Errorf("got %+v, want the import failed and the pod back on b", s)
		}
		w.expectDisks(1)
	})
}

// The copySchedule maintains a standby copy (Copy) on another node. The number 1000 represents the uploaded data.
func TestImportKeepsTheOldDiskAndRenewsTheStandby(t *testing.T) {
	runWithDisks(t, map[string]string{"copySchedule": "@every 10s"}, func(w *volumeWorld) {
		w.Advance(15 * time.Second)
		w.beginImport()
		before := w.status()
		w.written = 1000
		w.locked(func() { w.data["b/"+before.Job.Next.Disk] = w.written })
		w.upload(func(u *persistent.Upload) { u.Complete = true })
		w.Advance(15 * time.Second)
		s := w.status()
		if s.Place != before.Job.Next || s.Copy.Disk == before.Copy.Disk || s.Copied.IsZero() {
			t.Errorf("got %+v, want the new disk with a new standby copy", s)
		}
		w.locked(func() {
			if got := w.data[s.Copy.Node+"/"+s.Copy.Disk]; got != w.written {
				t.Errorf("the standby copy has %d, want the imported data", got)
			}
		})
		if on := w.runPods(); on != "b" {
			t.Errorf("the pod is on %q, want b", on)
		}
		w.expectDisks(4) // the old disk and the new one, each with its standby copy
	})
}
