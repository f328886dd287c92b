package controltest_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
)

// A standby is a periodic copy of a volume on another node, to which the volume can fail over. runWithDisks
// (persistentvolumes_test.go) takes StorageClass parameters, and starts the nodes a, b and c with the volume on b.
// w.Silence makes a node unreachable. w.expectWhy takes one text that "troupe why" must contain, and one that it
// must not.
//
// The standby starts on c. After a failover to c, the new standby is on a, the only other healthy node. w.expectDisks
// counts the disks on all nodes. Fake disks are named NODE/ID, and w.full is a node without free space. Each copy
// increases the generation of both disks, so a lower generation reveals a rollback.

const wrongClock = 400 * 24 * time.Hour

func (w *volumeWorld) annotate(name, value string) {
	controltest.Update(w.World, claimKey, func(c *corev1.PersistentVolumeClaim) { c.Annotations["troupe.sh/"+name] = value })
	w.Advance(time.Second)
}

func (w *volumeWorld) setReady(node string, status corev1.ConditionStatus, reason string) {
	controltest.Update(w.World, api.Key{Resource: "nodes", Name: node}, func(n *corev1.Node) {
		n.Status.Conditions[0] = corev1.NodeCondition{Type: corev1.NodeReady, Status: status, Reason: reason, LastTransitionTime: metav1.Now()}
	})
}

func (w *volumeWorld) bringBack(node string) {
	w.Speak(node)
	w.Advance(2 * time.Second)
	w.setReady(node, corev1.ConditionTrue, "")
	w.Advance(2 * time.Second)
}

func (w *volumeWorld) editStatus(edit func(*persistent.Status)) {
	s := w.status()
	edit(&s)
	w.updateVolume(func(v *corev1.PersistentVolume) { *v = *persistent.With(v, s) })
}

func (w *volumeWorld) expectPrimaryAndStandby(primary, standby string) {
	w.T.Helper()
	if s := w.status(); s.Node != primary || s.Copy.Node != standby || s.Copied.IsZero() {
		w.T.Fatalf("want the volume on %s and its copy on %s: %+v\n%s", primary, standby, s, w.Why(claimKey))
	}
}

// A standby is replaced after its node has been down for a minute. The old disk is deleted when that node returns.
func TestStandbyOnDeadNodeIsReplaced(t *testing.T) {
	runWithDisks(t, map[string]string{"copySchedule": "@every 10s"}, func(w *volumeWorld) {
		w.Advance(15 * time.Second)
		w.Silence("c")
		w.Advance(30 * time.Second)
		w.expectDisks(2)
		w.locked(func() { w.full = "a" })
		w.Advance(3 * time.Minute)
		w.expectPrimaryAndStandby("b", "c") // until another copy is complete
		w.locked(func() { w.full = "" })
		w.Advance(2 * time.Minute)
		w.expectPrimaryAndStandby("b", "a")
		w.bringBack("c")
		w.expectDisks(2)
	})
}

// A failover to a stale copy loses data, so the user must request it or raise the age limit. The default limit is the
// copy interval plus a little over a minute, about 94 s here. The copy is older than that when b fails.
func TestStandbyAgeLimitsAutomaticFailover(t *testing.T) {
	for _, accept := range []func(*volumeWorld){
		func(w *volumeWorld) { w.submit(persistent.FailOver, "") },
		func(w *volumeWorld) { w.annotate("failover-max-age", "5m") },
	} {
		runWithDisks(t, map[string]string{"copySchedule": "@every 30s", "copyTo": "c", "failoverAfter": "30s"}, func(w *volumeWorld) {
			w.Advance(35 * time.Second)
			w.Silence("c")
			w.Advance(95 * time.Second)
			w.Silence("b")
			w.Advance(10 * time.Second)
			w.bringBack("c")
			w.Advance(10 * time.Minute)
			w.expectPrimaryAndStandby("b", "c")
			w.expectWhy("the copy is older than the limit", "takes over")
			w.expectWhy("troupe volume failover -n default data", "taint")
			accept(w)
			w.Advance(time.Minute)
			w.expectPrimaryAndStandby("c", "a")
		})
	}
}

// The primary's disk reverts to older data, as after the restore of a VM snapshot. The newer standby must never be
// overwritten, whichever copy the user then chooses.
func TestStandbySurvivesRolledBackPrimary(t *testing.T) {
	// withStatus also reverts the volume's status. standbyDown keeps c unreachable while b returns. unnoticed reverts
	// the disk without an outage of b. keepPrimary makes the user choose the older data.
	type scenario struct{ withStatus, standbyDown, unnoticed, keepPrimary bool }
	for _, c := range []scenario{{}, {withStatus: true}, {standbyDown: true}, {unnoticed: true}, {keepPrimary: true}} {
		runWithDisks(t, map[string]string{"copySchedule": "@every 10s"}, func(w *volumeWorld) {
			w.Advance(15 * time.Second)
			saved := w.status()
			primary, standby := "b/"+saved.Disk, "c/"+saved.Copy.Disk
			var snapshot diskNodes
			w.locked(func() { snapshot.data, snapshot.generations = maps.Clone(w.data), maps.Clone(w.generations) })
			w.runPods()
			w.Advance(10 * time.Second)
			if !c.unnoticed {
				w.Silence("b")
				w.Advance(10 * time.Second)
			}
			if c.standbyDown {
				w.Silence("c")
				w.Advance(10 * time.Second)
			}
			w.locked(func() {
				w.data[primary], w.generations[primary] = snapshot.data[primary], snapshot.generations[primary]
			})
			if c.withStatus {
				w.editStatus(func(s *persistent.Status) { *s = saved })
			}
			w.bringBack("b")
			w.Advance(5 * time.Minute)
			w.bringBack("c")
			w.Fail(why.Volumes + "/" + w.volume.Name)
			w.Advance(time.Minute)
			w.expectWhy("troupe volume failover --force -n default data", "cannot be")
			if w.request(persistent.Request{Verb: persistent.Move, Node: "c"}) == "" {
				w.T.Fatalf("%+v: the volume was moved over its newer copy", c)
			}
			if c.keepPrimary {
				w.annotate("copy-schedule", "never")
				w.annotate("copy-schedule", "@every 10s")
				w.expectPrimaryAndStandby("b", "c")
			} else {
				w.request(persistent.Request{Verb: persistent.FailOver, Force: true})
				w.expectPrimaryAndStandby("c", "a")
			}
			// The disk that the user rejected is retained beside the primary and its new standby.
			w.expectDisks(3)
			w.locked(func() {
				if w.data[standby] != w.written || w.status().Trouble != "" {
					t.Errorf("%+v: disks %v, status %+v", c, w.data, w.status())
				}
			})
		})
	}
}

// A fenced pod is killed when its node loses contact with the leader. Any other could keep writing after a failover.
func TestFailoverOfExistingPVCWaitsForFencedPods(t *testing.T) {
	runWithDisks(t, map[string]string{"copySchedule": "@every 10s"}, func(w *volumeWorld) {
		outage := func() {
			w.Advance(15 * time.Second)
			w.Silence("b")
			w.Advance(2 * time.Minute)
		}
		w.locked(func() { w.unfenced = true })
		w.annotate("failover-after", "10s")
		w.expectWhy("started without fencing", "is on node")
		outage()
		pod := controltest.List[*corev1.Pod](w.World, "pods", "")[0]
		w.Commit(command.Change{Op: command.Delete, Key: api.KeyOf(pod)}) // by force: it is still running
		w.Advance(time.Minute)
		w.expectPrimaryAndStandby("b", "c")
		w.bringBack("b")
		w.Advance(time.Minute)
		w.expectWhy("does not confirm that its pods are fenced", "is on node")
		w.locked(func() { w.unfenced = false })
		w.Advance(2 * time.Minute)
		outage()
		w.expectPrimaryAndStandby("c", "a")
	})
}

func TestFailoverByRequestFromFailedDisk(t *testing.T) {
	runWithDisks(t, map[string]string{"copySchedule": "@every 10s"}, func(w *volumeWorld) {
		w.Advance(15 * time.Second)
		w.setReady("b", corev1.ConditionFalse, "DataDirectoryFailed")
		w.expectWhy("troupe volume failover -n default data", "unreachable")
		w.submit(persistent.FailOver, "")
		w.Advance(time.Minute)
		w.expectPrimaryAndStandby("b", "c") // the pod may still be running
		controltest.Update(w.World, api.Key{Resource: "nodes", Name: "b"}, func(n *corev1.Node) {
			n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeOutOfService, Effect: corev1.TaintEffectNoExecute})
		})
		w.submit(persistent.FailOver, "")
		w.Advance(time.Second)
		w.expectPrimaryAndStandby("c", "a")
	})
}

// The backup that a clock jump causes keeps two more than backupKeep, so that it displaces no older backup. w.keeps
// records the retention count of each backup.
func TestVolumeSchedulesSurviveClockJumps(t *testing.T) {
	for _, offset := range []time.Duration{wrongClock, -wrongClock} {
		runWithDisks(t, map[string]string{"copySchedule": "@every 1m", "backupSchedule": "@every 1m", "backupKeep": "3"}, func(w *volumeWorld) {
			w.addRepository()
			w.Advance(5 * time.Second)
			w.editStatus(func(s *persistent.Status) { s.Copied, s.Scheduled = time.Now().Add(offset), time.Now().Add(offset) })
			w.Advance(90 * time.Second)
			w.locked(func() {
				if age := time.Since(w.status().Copied); age.Abs() > time.Minute || !slices.Equal(w.keeps, []int32{5, 3}) {
					t.Errorf("offset %s: the copy is %s old, and the backups kept %v", offset, age, w.keeps)
				}
			})
		})
	}
}

// A deleted PVC's data is kept for 70 minutes of elapsed time, whatever the stored dates say.
func TestKeptVolumeSurvivesClockJumps(t *testing.T) {
	runWithDisks(t, map[string]string{"keepDeleted": "70m"}, func(w *volumeWorld) {
		w.Delete(api.Key{Resource: "replicationcontrollers", Namespace: "default", Name: "db"})
		w.runPods()
		w.Delete(claimKey)
		longAgo := time.Now().Add(-wrongClock)
		w.updateVolume(func(v *corev1.PersistentVolume) {
			v.Status = corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, LastPhaseTransitionTime: &metav1.Time{Time: longAgo}}
		})
		w.Advance(61 * time.Minute)
		w.editStatus(func(s *persistent.Status) { s.Trimmed, s.Retention.AsOf = longAgo, longAgo })
		w.Fail(why.Volumes + "/" + w.volume.Name)
		w.Advance(8 * time.Minute)
		w.expectDisks(1)
		w.Advance(3 * time.Minute)
		w.expectDisks(0)
	})
}

func TestStandbyAvoidsCordonedNodes(t *testing.T) {
	for _, pods := range []int32{0, 1} {
		runWithDisks(t, nil, func(w *volumeWorld) {
			cordon := func(node string, on bool) {
				controltest.Update(w.World, api.Key{Resource: "nodes", Name: node}, func(n *corev1.Node) { n.Spec.Unschedulable = on })
			}
			db := api.Key{Resource: "replicationcontrollers", Namespace: "default", Name: "db"}
			controltest.Update(w.World, db, func(rc *corev1.ReplicationController) { rc.Spec.Replicas = &pods })
			w.runPods()
			cordon("a", true)
			cordon("c", true)
			w.annotate("copy-schedule", "@every 10s")
			if node := w.status().Copy.Node; node != "" {
				w.T.Fatalf("with %d pods, the copy is on the cordoned node %s, want none", pods, node)
			}
			cordon("a", false)
			w.Advance(2 * time.Minute)
			w.expectPrimaryAndStandby("b", "a")
		})
	}
}

func TestRolledBackStandbyDoesNotTakeOver(t *testing.T) {
	for _, when := range []string{"both are down", "just before the failover", "the volume is healthy"} {
		runWithDisks(t, map[string]string{"copySchedule": "@every 10s", "copyTo": "c", "failoverAfter": "30s"}, func(w *volumeWorld) {
			w.Advance(3 * time.Minute)
			standby := "c/" + w.status().Copy.Disk
			rollBack := func() { w.locked(func() { w.generations[standby] = 1 }) }
			switch when {
			case "both are down":
				w.Silence("b")
				w.Silence("c")
				w.Advance(10 * time.Second)
				rollBack()
				w.bringBack("c")
			case "just before the failover":
				w.Silence("b")
				w.Advance(30 * time.Second)
				rollBack()
			default:
				rollBack()
				w.Advance(15 * time.Second)
				w.Silence("b")
				w.Advance(time.Minute)
				w.expectPrimaryAndStandby("c", "a")
				return
			}
			w.Advance(10 * time.Minute)
			w.expectPrimaryAndStandby("b", "c")
			w.expectWhy("lacks data written after an unknown time", "takes over")
			w.submit(persistent.FailOver, "")
			w.Advance(time.Minute)
			w.expectPrimaryAndStandby("c", "a")
			// The Unix epoch stands for the unknown age of a rolled-back copy.
			if at := w.status().Outcome.Moment; at.Unix() != 0 {
				t.Errorf("%s: the failover reports data as of %s", when, at)
			}
		})
	}
}

func TestFailedStandbyCheckIsExplained(t *testing.T) {
	runWithDisks(t, map[string]string{"copySchedule": "@every 10s", "copyTo": "c", "failoverAfter": "30s"}, func(w *volumeWorld) {
		w.Advance(time.Minute)
		w.Silence("b")
		w.locked(func() { w.unreadable = "c" })
		w.Advance(2 * time.Minute)
		w.expectPrimaryAndStandby("b", "c")
		w.expectWhy("is being retried: node c: input/output error", "takes over")
		w.locked(func() { w.unreadable = "" })
		w.Advance(5 * time.Minute)
		w.expectPrimaryAndStandby("c", "a")
	})
}
