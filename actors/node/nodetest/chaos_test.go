package nodetest_test

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

var (
	seed  = flag.Uint64("seed", 0, "the only seed to run; 0: all")
	seeds = flag.Uint64("seeds", 20, "how many seeds to run")
)

// After random faults and changes, the node must converge on the desired state and leave nothing else.
func TestTheNodeConvergesAfterRandomFaults(t *testing.T) {
	t.Parallel()
	first, last := uint64(1), *seeds
	if *seed != 0 {
		first, last = *seed, *seed
	}
	for n := first; n <= last; n++ {
		t.Run(fmt.Sprintf("seed %d", n), func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(w *nodetest.World) { chaos(t, w, rand.New(rand.NewPCG(n, 0))) })
		})
	}
}

var methods = []string{"RunSandbox", "RemoveSandbox", "Sandboxes", "Create", "Start", "Signal", "Remove", "Container", "Containers", "Image", "Configure", "Version"}

// chaos takes 60 random steps on a node with a fake runtime: pod changes, container exits, runtime faults, actor
// crashes and reboots. It then checks that the pods have recovered, and that deleting them leaves nothing behind.
func chaos(t *testing.T, w *nodetest.World, r *rand.Rand) {
	w.Runtime.AddImage("deaf:1", fake.Behaviour{IgnoreTERM: true})
	w.Runtime.AddImage("crash:1", fake.Behaviour{Exits: true, ExitAfter: 3 * time.Second, ExitCode: 1})
	w.Runtime.AddImage("job:1", fake.Behaviour{Exits: true, ExitAfter: 30 * time.Second})
	w.Runtime.AddImage("slow:1", fake.Behaviour{TermAfter: 7 * time.Second})
	images := []string{nodetest.Image, nodetest.Image, "deaf:1", "crash:1", "job:1", "slow:1"}
	policies := []corev1.RestartPolicy{corev1.RestartPolicyAlways, corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever}
	var names []string
	randomPod := func() *corev1.Pod {
		if len(names) == 0 {
			return nil
		}
		return w.Pod(names[r.IntN(len(names))])
	}
	randomContainer := func() string {
		if all := w.Containers(); len(all) > 0 {
			return all[r.IntN(len(all))].ID
		}
		return ""
	}
	disconnected := false
	reconnect := func() {
		if disconnected {
			w.Runtime.Reconnect()
			disconnected = false
		}
	}
	for range 60 {
		p := randomPod()
		switch k := r.IntN(14); {
		case k < 3 && len(names) < 12:
			name := fmt.Sprintf("p%d", len(names))
			names = append(names, name)
			image, policy := images[r.IntN(len(images))], policies[r.IntN(len(policies))]
			w.Make(nodetest.Pod(name, nodetest.Policy(policy), func(p *corev1.Pod) {
				p.Spec.Containers[0].Image = image
				if r.IntN(2) == 0 {
					second := p.Spec.Containers[0]
					second.Name = "b"
					p.Spec.Containers = append(p.Spec.Containers, second)
				}
			}))
		case k == 3 && p != nil:
			// -1 selects the pod's own grace period.
			w.DeletePod(p.Name, []time.Duration{-1, 0, 5 * time.Second, time.Minute}[r.IntN(4)])
		case k == 4 && !disconnected:
			w.Runtime.Exit(randomContainer(), uint32(r.IntN(2)))
		case k == 5 && !disconnected:
			w.Runtime.RemoveBehind(randomContainer())
		case k == 6 && p != nil && !disconnected:
			w.Runtime.BreakSandbox(string(p.UID))
		case k == 7 && p != nil && !disconnected:
			if err := w.Runtime.RemoveSandbox(t.Context(), string(p.UID)); err != nil && !errors.Is(err, errInjected) {
				t.Fatal(err)
			}
		case k == 8:
			if reconnect(); r.IntN(2) == 0 {
				w.Runtime.Disconnect()
				disconnected = true
			}
		case k == 9:
			// With Done, the call takes effect before it fails.
			w.Runtime.Inject(fake.Fault{
				Method: methods[r.IntN(len(methods))], Done: r.IntN(2) == 0,
				Err: []error{errInjected, fmt.Errorf("%w: %w", errInjected, container.ErrGone), fmt.Errorf("%w: %w", errInjected, container.ErrBusy)}[r.IntN(3)],
			})
		case k == 10:
			paths := w.Actors()
			if path := paths[r.IntN(len(paths))]; path != "node" {
				w.Crash(path)
			}
		case k == 11:
			if r.IntN(3) > 0 {
				w.RestartAgent()
				break
			}
			w.StopAgent()
			reconnect()
			w.Runtime.Reboot()
			w.Disk.Reboot()
			w.Advance(time.Duration(r.IntN(100)) * time.Second)
			w.StartAgent()
		case k == 12:
			w.Volumes.Fail(r.IntN(3))
		}
		w.Advance([]time.Duration{0, time.Millisecond, time.Second, 13 * time.Second, 200 * time.Second}[r.IntN(5)])
	}
	reconnect()
	// This outlasts every back-off, of which the longest is five minutes.
	w.Advance(20 * time.Minute)
	for _, name := range names {
		p := w.Pod(name)
		if p == nil {
			continue
		}
		state, image := nodetest.State(p), p.Spec.Containers[0].Image
		switch {
		case p.DeletionTimestamp != nil:
			t.Errorf("%s is still there: %s", name, state)
		// These pods can have exited or be in back-off. Only the others must be running.
		case image == "crash:1" || image == "job:1" || p.Spec.RestartPolicy != corev1.RestartPolicyAlways:
			if p.Status.Phase == corev1.PodPending {
				t.Errorf("%s (%s, %s): got %s, want a phase after Pending", name, image, p.Spec.RestartPolicy, state)
			}
		case p.Status.Phase != corev1.PodRunning || strings.Count(state, " ready") != len(p.Spec.Containers):
			t.Errorf("%s (%s): got %s, want Running with all containers ready", name, image, state)
		}
	}
	for _, c := range w.Containers() {
		if p := w.Pod(c.Pod.Name); p == nil || string(p.UID) != c.Pod.UID {
			t.Errorf("container %s belongs to no pod", c.ID)
		}
	}
	for _, name := range names {
		if w.Pod(name) != nil {
			w.DeletePod(name, defaultGrace)
		}
	}
	w.Advance(20 * time.Minute)
	for _, name := range names {
		w.Want(name, "gone")
	}
	// w.Nothing checks that no pod has left a container, sandbox, volume, file or actor on the node.
	w.Nothing()
}

var errInjected = errors.New("input/output error")
