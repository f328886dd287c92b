package nodetest_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// draDriver fails all calls while it is down.
type draDriver struct {
	mu       sync.Mutex
	down     bool
	prepared bool
}

var errDriverDown = errors.New("DRA driver gpu.example.com is not registered")

func (d *draDriver) setDown(down bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.down = down
}

func (d *draDriver) isPrepared() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.prepared
}

func (d *draDriver) setPrepared(prepared bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.down && d.prepared != prepared {
		return errDriverDown
	}
	d.prepared = prepared
	return nil
}

func (d *draDriver) PrepareDevices(context.Context, *corev1.Pod) (map[string][]string, error) {
	return nil, d.setPrepared(true)
}

func (d *draDriver) UnprepareDevices(context.Context, *corev1.Pod) error { return d.setPrepared(false) }

func withClaim(p *corev1.Pod) {
	p.Spec.ResourceClaims = []corev1.PodResourceClaim{{Name: "gpu", ResourceClaimName: new("gpu")}}
}

func runWithDriver(t *testing.T, body func(*nodetest.World, *draDriver)) {
	nodetest.Run(t, func(w *nodetest.World) {
		driver := &draDriver{}
		w.DRA = driver
		w.RestartAgent()
		body(w, driver)
	})
}

func TestNoContainerStartsBeforeItsDevicesArePrepared(t *testing.T) {
	runWithDriver(t, func(w *nodetest.World, driver *draDriver) {
		driver.setDown(true)
		p := w.Make(nodetest.Pod("gpu", withClaim))
		w.Make(nodetest.Pod("plain"))
		w.Advance(10 * time.Minute)
		if n := len(w.Containers()); n != 1 {
			t.Fatalf("%d containers exist, want only that of the pod without a claim", n)
		}
		if why := w.Why(api.KeyOf(p)); !strings.Contains(why, errDriverDown.Error()) {
			t.Errorf("why says %q, want the driver's error", why)
		}
		driver.setDown(false)
		w.Advance(21 * time.Second)
		if phase := w.Pod("gpu").Status.Phase; phase != corev1.PodRunning {
			t.Errorf("the pod is %s, want Running", phase)
		}
	})
}

// The claim controller releases the devices of a pod whose phase is terminal.
func TestAPodTerminatesOnlyAfterItsDevicesAreUnprepared(t *testing.T) {
	for name, stop := range map[string]func(*nodetest.World){
		"deleted": func(w *nodetest.World) { w.DeletePod("gpu", time.Second) },
		"past its deadline": func(w *nodetest.World) {
			w.UpdatePod("gpu", func(p *corev1.Pod) { p.Spec.ActiveDeadlineSeconds = new(int64(1)) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWithDriver(t, func(w *nodetest.World, driver *draDriver) {
				w.Make(nodetest.Pod("gpu", withClaim, nodetest.Grace(time.Second), nodetest.Finalizer("test/keep")))
				w.Advance(time.Second)
				driver.setDown(true)
				stop(w)
				w.Advance(time.Minute)
				w.RestartAgent()
				w.Advance(time.Minute)
				p := w.Pod("gpu")
				if why := w.Why(api.KeyOf(p)); api.Ended(p.Status.Phase) || !strings.Contains(why, "has not released its devices") {
					t.Fatalf("the pod is %s, and why says %q, while its devices are prepared", p.Status.Phase, why)
				}
				driver.setDown(false)
				w.Advance(21 * time.Second)
				if phase := w.Pod("gpu").Status.Phase; !api.Ended(phase) || driver.isPrepared() || len(w.Sandboxes()) > 0 {
					t.Errorf("the pod is %s with the sandboxes %v and prepared devices: %t, want nothing left", phase, w.Sandboxes(), driver.isPrepared())
				}
			})
		})
	}
}

func TestAForcedDeletionDoesNotWaitForTheDriver(t *testing.T) {
	runWithDriver(t, func(w *nodetest.World, driver *draDriver) {
		p := w.Make(nodetest.Pod("gpu", withClaim))
		w.Advance(time.Second)
		driver.setDown(true)
		w.DeletePod("gpu", time.Second)
		w.Advance(time.Minute)
		w.Must(command.Change{Op: command.Delete, Key: api.KeyOf(p)})
		w.Advance(time.Minute)
		w.Nothing()
	})
}

// The claims of a pod that is removed from the API are released while its containers still run.
func TestAPodWaitsForTheDevicesOfARemovedPod(t *testing.T) {
	runWithDriver(t, func(w *nodetest.World, driver *draDriver) {
		const stubborn = "docker.io/library/stubborn:1"
		w.Runtime.AddImage(stubborn, fake.Behaviour{IgnoreTERM: true})
		old := w.Make(nodetest.Pod("old", withClaim, nodetest.Grace(time.Minute), func(p *corev1.Pod) { p.Spec.Containers[0].Image = stubborn }))
		w.Advance(time.Second)
		w.Must(command.Change{Op: command.Delete, Key: api.KeyOf(old)})
		p := w.Make(nodetest.Pod("new", withClaim))
		w.Advance(time.Second)
		if why := w.Why(api.KeyOf(p)); !strings.Contains(why, "pod old can still use its devices") {
			t.Errorf("why says %q, want a wait for the old pod", why)
		}
		w.Advance(5 * time.Second) // the old pod does not get its grace period
		if phase := w.Pod("new").Status.Phase; phase != corev1.PodRunning || !driver.isPrepared() {
			t.Errorf("the new pod is %s with prepared devices: %t, want Running with them", phase, driver.isPrepared())
		}
	})
}
