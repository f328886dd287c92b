package controltest_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
)

// A built-in volume is a disk on one node. It can have a standby copy on another node, to which it can fail over,
// and backups in a repository. w.Silence makes a node unreachable, and w.Why is the output of "troupe why".
//
// A fake disk's data is a number in w.data, by NODE/ID. A copySchedule creates the standby on c, and keepDeleted is how
// long a disk that is no longer needed is retained. In w.status(), Job is the running operation, Outcome the result of
// the last request, and Trouble the reason of a lasting failure.

var claimKey = api.Key{Resource: api.Claims, Namespace: "default", Name: "data"}

// volumeWorld has the nodes a, b and c, and a ReplicationController whose single pod uses a PVC. The test
// plays the PersistentVolume binder and the nodes' pod workers.
type volumeWorld struct {
	*controltest.World
	*diskNodes
	volume  api.Key
	written int // the number of the pod's writes, which is also the expected data
}

// runWithDisks calls body once the pod runs with its volume on node b, because a is full until then. parameters are
// those of the StorageClass. The fake disks are in persistentvolumes_machines_test.go.
func runWithDisks(t *testing.T, parameters map[string]string, body func(*volumeWorld)) {
	t.Helper()
	runWithDisksAndDeps(t, actors.ControlDeps{}, parameters, body)
}

func runWithDisksAndDeps(t *testing.T, deps actors.ControlDeps, parameters map[string]string, body func(*volumeWorld)) {
	t.Helper()
	m := &diskNodes{data: map[string]int{}, generations: map[string]uint64{}, full: "a"}
	deps.Disks = m.disks
	controltest.RunWith(t, deps, func(c *controltest.World) {
		w := &volumeWorld{World: c, diskNodes: m}
		for i, name := range []string{"a", "b", "c"} { // the scheduler prefers them in this order
			w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}}, Status: corev1.NodeStatus{
				Allocatable: corev1.ResourceList{corev1.ResourcePods: *resource.NewQuantity(int64(8>>i), resource.DecimalSI)},
				Conditions:  []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
			}})
		}
		w.Create(&storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "own"}, Provisioner: persistent.Provisioner, Parameters: parameters})
		size := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
		claim := w.Put(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: "data", Annotations: map[string]string{storagehelpers.AnnStorageProvisioner: persistent.Provisioner},
		}, Spec: corev1.PersistentVolumeClaimSpec{
			StorageClassName: new("own"), AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, Resources: corev1.VolumeResourceRequirements{Requests: size},
		}})
		w.Create(&corev1.ReplicationController{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db"}, Spec: corev1.ReplicationControllerSpec{
			Template: &corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "db"}}, Spec: corev1.PodSpec{
				Containers: []corev1.Container{{Name: "c", Image: "db"}},
				Volumes:    []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}},
			}},
		}})
		w.Advance(time.Second)
		w.volume = api.Key{Resource: api.Volumes, Name: "pvc-" + string(claim.GetUID())}
		controltest.Update(c, claimKey, func(o *corev1.PersistentVolumeClaim) {
			o.Spec.VolumeName, o.Annotations[storagehelpers.AnnBindCompleted], o.Status.Phase, o.Status.Capacity = w.volume.Name, "yes", corev1.ClaimBound, size
		})
		if on := w.runPods(); on != "b" {
			w.T.Fatalf("the pod is on %q, want b because a is full: %s", on, w.Why(claimKey))
		}
		m.locked(func() { m.full = "" })
		body(w)
	})
}

func (w *volumeWorld) status() persistent.Status {
	s, err := persistent.StatusOf(w.Get(w.volume).(*corev1.PersistentVolume))
	if err != nil {
		w.T.Fatal(err)
	}
	return s
}

// runPods makes each scheduled pod verify the data and write more, and then removes terminating pods. It returns
// the last pod's node.
func (w *volumeWorld) runPods() (node string) {
	w.T.Helper()
	var ends []command.Change
	for _, p := range controltest.List[*corev1.Pod](w.World, "pods", "") {
		if p.Spec.NodeName == "" {
			continue
		}
		node = p.Spec.NodeName
		w.locked(func() {
			disk := node + "/" + w.status().Disk
			if n, ok := w.data[disk]; !ok || n != w.written {
				w.T.Fatalf("a pod on %s finds %d of %d: %+v, %v", node, n, w.written, w.status(), w.data)
			}
			w.written++
			w.data[disk] = w.written
		})
		if p.DeletionTimestamp != nil {
			ends = append(ends, command.Change{Op: command.Delete, Key: api.KeyOf(p)})
		}
	}
	if len(ends) > 0 {
		w.Commit(ends...)
	}
	return node
}

// updateVolume updates the volume as a client would, so it may lose a conflict.
func (w *volumeWorld) updateVolume(f func(*corev1.PersistentVolume)) {
	was := w.Get(w.volume).(*corev1.PersistentVolume)
	is := was.DeepCopy()
	f(is)
	w.Commit(command.Replace(was, is))
}

// submit requests an operation, as "troupe volume" does, without waiting for it. node is its destination, if any.
func (w *volumeWorld) submit(verb persistent.Verb, node string) {
	w.updateVolume(func(v *corev1.PersistentVolume) {
		persistent.Ask(v, persistent.Request{ID: v.ResourceVersion, Verb: verb, Node: node})
	})
}

// expectDisks checks the number of disks on all nodes, including standby copies and retained disks.
func (w *volumeWorld) expectDisks(n int) {
	w.T.Helper()
	w.locked(func() {
		if len(w.data) != n {
			w.T.Errorf("the disks are %v, want %d", w.data, n)
		}
	})
}

// Random moves, cancellations, lost responses and controller restarts must lose no write and leak no disk.
func TestMovesLoseNothingAndLeaveNothing(t *testing.T) {
	t.Parallel()
	moves := 0
	for seed := range uint64(10) {
		runWithDisks(t, map[string]string{"copySchedule": "@every 2s"}, func(w *volumeWorld) {
			r := rand.New(rand.NewPCG(seed, 0))
			w.locked(func() { w.faults = rand.New(rand.NewPCG(seed, 1)) })
			for step, on := 0, "b"; step < 300; step++ {
				switch n := r.IntN(40); {
				case n < 2:
					w.submit(persistent.Move, string("abc"[r.IntN(3)]))
				case n == 2:
					w.updateVolume(func(v *corev1.PersistentVolume) { delete(v.Annotations, persistent.RequestAnnotation) })
				case step%70 == 69:
					w.Fail(why.Volumes + "/" + w.volume.Name)
				}
				w.Advance(time.Duration(r.IntN(500)) * time.Millisecond)
				if now := w.runPods(); now != "" && now != on {
					on, moves = now, moves+1
				}
			}
			w.locked(func() { w.faults = nil })
			for range 10 {
				w.Advance(20 * time.Second)
				w.runPods()
			}
			if s := w.status(); w.runPods() != s.Node || s.Job != nil || s.Trouble != "" || time.Since(s.Copied) > 3*time.Second {
				w.T.Errorf("seed %d: the volume does not converge: %+v", seed, s)
			}
			w.expectDisks(2)
		})
	}
	if moves < 10 {
		t.Errorf("only %d moves completed, want at least 10", moves)
	}
}

// Automatic failover makes the pod at-most-once: its node kills it when its lease from the leader expires, so it cannot
// keep writing to the old disk.
func TestVolumeFailsOverAfterItsClassDelay(t *testing.T) {
	runWithDisks(t, map[string]string{"copySchedule": "@every 10s", "failoverAfter": "10m"}, func(w *volumeWorld) {
		w.Advance(15 * time.Second)
		if w.submit(persistent.FailOver, ""); !strings.Contains(w.status().Outcome.Error, "node b is reachable") {
			t.Errorf("failover while the node is reachable: %+v", w.status().Outcome)
		}
		w.Silence("b")
		w.Advance(9 * time.Minute)
		if explanation := w.Why(claimKey); w.status().Node != "b" || !strings.Contains(explanation, "the copy on node c lacks data written after") {
			t.Errorf("before failoverAfter: %s", explanation)
		}
		w.Advance(2 * time.Minute)
		if on := w.runPods(); on != "c" || !api.AtMostOnce(controltest.List[*corev1.Pod](w.World, "pods", "")[0]) {
			t.Errorf("the pod is on %q, or needs no lease", on)
		}
		w.expectDisks(3) // with the old one, and a new copy
	})
}

func TestNoFailoverIfThePodCannotFollow(t *testing.T) {
	other := func(w *volumeWorld, edit func(*corev1.PersistentVolume) *corev1.PersistentVolume) {
		v := w.Get(w.volume).(*corev1.PersistentVolume)
		second := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "log"}, Spec: *v.Spec.DeepCopy()}
		second.Spec.ClaimRef = nil
		w.Create(edit(second))
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "log"}, Spec: *w.Get(claimKey).(*corev1.PersistentVolumeClaim).Spec.DeepCopy()}
		claim.Spec.VolumeName = "log"
		w.Put(claim)
		controltest.Update(w.World, api.Key{Resource: "replicationcontrollers", Namespace: "default", Name: "db"}, func(rc *corev1.ReplicationController) {
			rc.Spec.Template.Spec.Volumes = append(rc.Spec.Template.Spec.Volumes,
				corev1.Volume{Name: "log", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "log"}}})
		})
	}
	cordon := func(w *volumeWorld, is bool) {
		controltest.Update(w.World, api.Key{Resource: "nodes", Name: "c"}, func(n *corev1.Node) { n.Spec.Unschedulable = is })
	}
	for reason, obstruct := range map[string]func(*volumeWorld){
		"the node is cordoned": func(w *volumeWorld) { cordon(w, true) },
		"its PVC log is not accessible from that node": func(w *volumeWorld) {
			other(w, func(v *corev1.PersistentVolume) *corev1.PersistentVolume { return v })
		},
		"another volume on node b": func(w *volumeWorld) {
			other(w, func(v *corev1.PersistentVolume) *corev1.PersistentVolume {
				v.ObjectMeta = persistent.Meta(v.Name)
				return persistent.With(v, persistent.Status{Place: persistent.Place{Node: "b", Disk: "disk-log", Path: "/log"}})
			})
		},
	} {
		runWithDisks(t, map[string]string{"copySchedule": "@every 10s", "failoverAfter": "1m"}, func(w *volumeWorld) {
			w.Advance(15 * time.Second)
			obstruct(w)
			w.Silence("b")
			w.Advance(3 * time.Minute)
			if explanation := w.Why(claimKey); w.status().Node != "b" || !strings.Contains(explanation, reason) {
				w.T.Fatalf("by its class, want %q: %s", reason, explanation)
			}
			if w.submit(persistent.FailOver, ""); w.status().Outcome == nil || !strings.Contains(w.status().Outcome.Error, reason) {
				t.Errorf("by request, want %q: %+v", reason, w.status())
			}
			cordon(w, false)
			if w.Advance(3 * time.Minute); (w.status().Node == "c") != strings.Contains(reason, "cordoned") {
				t.Errorf("%s: without a cordon it is on node %s", reason, w.status().Node)
			}
		})
	}
}

func TestRestoreRetainsTheDiskOfALostNode(t *testing.T) {
	runWithDisks(t, map[string]string{"copySchedule": "@hourly", "keepDeleted": "5m"}, func(w *volumeWorld) {
		w.addRepository()
		w.Silence("b")
		w.Advance(2 * time.Minute)
		if w.submit(persistent.Restore, "a"); !strings.Contains(w.status().Outcome.Error, "its pods may still be running") {
			t.Errorf("restore without the out-of-service taint: %+v", w.status().Outcome)
		}
		if w.submit(persistent.Restore, ""); !strings.Contains(w.status().Outcome.Error, "(needs an administrator), and choose another node with --to") {
			t.Errorf("the error must name both steps: %+v", w.status().Outcome)
		}
		controltest.Update(w.World, api.Key{Resource: "nodes", Name: "b"}, func(n *corev1.Node) {
			n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeOutOfService, Effect: corev1.TaintEffectNoExecute})
		})
		w.submit(persistent.Restore, "a")
		if w.Advance(time.Second); w.status().Node != "a" {
			w.T.Fatalf("it is not restored: %+v %s", w.status().Outcome, w.Why(claimKey))
		}
		w.expectDisks(4) // the old one and the new one, each with its copy
		// The old disk and its copy are now volumes named former-…, which sort before pvc-UID. The test releases them
		// as the binder would.
		for _, name := range w.Names(api.Volumes, "")[:2] {
			controltest.Update(w.World, api.Key{Resource: api.Volumes, Name: name}, func(v *corev1.PersistentVolume) { v.Status.Phase = corev1.VolumeReleased })
		}
		w.Advance(10 * time.Minute)
		w.Speak("b")
		w.Advance(2 * time.Second)
		controltest.Update(w.World, api.Key{Resource: "nodes", Name: "b"}, func(n *corev1.Node) { n.Status.Conditions[0].Status = corev1.ConditionTrue })
		w.Advance(4 * time.Minute)
		w.expectDisks(3) // the retention of b's disk starts when b returns
		w.Advance(2 * time.Minute)
		w.expectDisks(2)
	})
}

// The standby copy is removed with the PVC, so only one disk is retained.
func TestDeletedPVCsDataIsRetained(t *testing.T) {
	for policy, left := range map[corev1.PersistentVolumeReclaimPolicy]int{corev1.PersistentVolumeReclaimDelete: 0, corev1.PersistentVolumeReclaimRetain: 1} {
		runWithDisks(t, map[string]string{"keepDeleted": "10m", "copySchedule": "@hourly"}, func(w *volumeWorld) {
			w.Delete(api.Key{Resource: "replicationcontrollers", Namespace: "default", Name: "db"})
			w.runPods()
			w.Delete(claimKey)
			w.updateVolume(func(v *corev1.PersistentVolume) {
				v.Spec.PersistentVolumeReclaimPolicy, v.Finalizers = policy, []string{persistent.Finalizer}
				v.Status = corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, LastPhaseTransitionTime: new(metav1.Now())}
			})
			w.Advance(9 * time.Minute)
			w.expectDisks(1)
			w.Advance(2 * time.Minute)
			if w.expectDisks(left); len(w.Names(api.Volumes, "")) != left {
				t.Errorf("%s: %s", policy, w.Why(w.volume))
			}
		})
	}
}

// A new host has joined under the name of the volume's node, so there is no disk to trim.
func TestAKeptVolumeOfAReplacedNodeExpires(t *testing.T) {
	runWithDisks(t, map[string]string{"keepDeleted": "10m"}, func(w *volumeWorld) {
		w.Delete(api.Key{Resource: "replicationcontrollers", Namespace: "default", Name: "db"})
		w.runPods()
		w.locked(func() { clear(w.data) })
		w.Delete(claimKey)
		w.updateVolume(func(v *corev1.PersistentVolume) {
			v.Spec.PersistentVolumeReclaimPolicy, v.Finalizers = corev1.PersistentVolumeReclaimDelete, []string{persistent.Finalizer}
			v.Status = corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, LastPhaseTransitionTime: new(metav1.Now())}
		})
		w.Advance(9 * time.Minute)
		if len(w.Names(api.Volumes, "")) != 1 {
			t.Fatal("the volume was deleted early")
		}
		w.Advance(2 * time.Minute)
		if len(w.Names(api.Volumes, "")) != 0 {
			t.Errorf("the volume has not expired: %s", w.Why(w.volume))
		}
	})
}

// The pod writes once a minute, and w.backups records the data of each backup. The data therefore shows its minute.
func TestBackupsKeepTheirScheduleBesideCopies(t *testing.T) {
	runWithDisks(t, map[string]string{"backupSchedule": "*/5 * * * *", "copySchedule": "@every 1s"}, func(w *volumeWorld) {
		w.addRepository()
		for range 12 {
			w.Advance(time.Minute)
			w.runPods()
		}
		w.locked(func() {
			if got, want := fmt.Sprint(w.backups), "[5 10]"; got != want {
				t.Errorf("backups are of the minutes %q, want %q", got, want)
			}
		})
	})
}

func (w *volumeWorld) addRepository() { w.Create(repository("default", "a:/backups")) }

// An undeleted volume keeps the name that it got from its disk. That name, former-ID, is taken here, and the restore
// must still retain the replaced disk. This makes three volumes.
func TestARestoreKeepsADiskThatWasKeptBefore(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		w.addRepository()
		before := w.status().Disk
		_, id, _ := strings.Cut(before, "-")
		other := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "former-" + id}}
		other.APIVersion, other.Kind = "v1", "PersistentVolume"
		w.updateVolume(func(v *corev1.PersistentVolume) {
			other.Spec.Capacity, other.Spec.AccessModes = v.Spec.Capacity, v.Spec.AccessModes
		})
		other.Spec.HostPath = &corev1.HostPathVolumeSource{Path: "/data"}
		w.Create(other)
		w.submit(persistent.Restore, "")
		w.Advance(time.Second)
		w.runPods()
		w.Advance(time.Second)
		if names := w.Names(api.Volumes, ""); w.status().Disk == before || len(names) != 3 {
			t.Errorf("no volume keeps %s: %v, %+v", before, names, w.status().Outcome)
		}
	})
}
