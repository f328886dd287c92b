package nodetest_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// These tests cover a node's recovery from failures. w.Want checks a pod's phase and containers: "Running, c#1 running
// ready (3 Error)" means that container c has restarted once, after exit code 3. RemoveBehind removes a container
// without the agent's knowledge, and w.Crash makes an actor panic and restart. Exit(containerID(p, n), code) ends c's
// attempt n. The default image runs forever and exits with code 0 on SIGTERM. As in kubelet, a vanished container is
// reported with code 137, and one lost in a reboot with 255. The agent relists the runtime every 30 s, hence the waits
// of 31 s.

func TestARestartedAgentAdopts(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Runtime.AddImage("deaf:1", fake.Behaviour{IgnoreTERM: true})
		deaf := func(p *corev1.Pod) { p.Spec.Containers[0].Image = "deaf:1" }
		for i := range 30 {
			w.Make(nodetest.Pod(fmt.Sprintf("web-%02d", i)))
		}
		terminating := w.Make(nodetest.Pod("going", deaf, nodetest.Grace(time.Minute)))
		crashed := w.Make(nodetest.Pod("crashed"))
		dead := w.Make(nodetest.Pod("dead"))
		w.DeletePod("going", defaultGrace)
		w.Advance(10 * time.Second)
		before := map[string]corev1.PodStatus{}
		for i := range 30 {
			p := w.Pod(fmt.Sprintf("web-%02d", i))
			before[p.Name] = p.Status
		}
		creates, starts, sandboxes := w.Runtime.Calls("Create"), w.Runtime.Calls("Start"), w.Runtime.Calls("RunSandbox")

		w.StopAgent()
		w.Runtime.Exit(containerID(crashed, 0), 7)
		w.DeletePod("web-00", defaultGrace)
		w.DeletePod("dead", 0)
		late := w.Make(nodetest.Pod("late"))
		w.Advance(10 * time.Second)
		w.StartAgent()
		w.Advance(time.Second)

		w.Want("web-00", "gone")
		w.Want("late", "Running, c#0 running ready")
		w.Want("crashed", "Running, c#1 running ready (7 Error)")
		for i := 1; i < 30; i++ {
			name := fmt.Sprintf("web-%02d", i)
			w.Want(name, "Running, c#0 running ready")
			p := w.Pod(name)
			if p.Status.PodIP != before[name].PodIP || !p.Status.StartTime.Equal(before[name].StartTime) ||
				!p.Status.ContainerStatuses[0].State.Running.StartedAt.Equal(&before[name].ContainerStatuses[0].State.Running.StartedAt) {
				t.Errorf("%s changed: %+v", name, p.Status)
			}
			if got, want := w.Events(name), "Created=1 Pulled=1 Started=1"; got != want {
				t.Errorf("events of %s: %q, want %q", name, got, want)
			}
		}
		// The deleted pod continues its grace period, and is not signaled again.
		w.Want("going", "Running, c#0 running ready")
		if got, want := w.Runtime.Signals(containerID(terminating, 0)), []syscall.Signal{syscall.SIGTERM}; !slices.Equal(got, want) {
			t.Errorf("signals %v, want %v", got, want)
		}
		// About 22 s of its 60 have passed: 21 s of waits, and 200 ms for each of the five writes from its deletion on.
		w.Advance(38*time.Second - 200*time.Millisecond) // until just before the deadline
		w.Want("going", "Running, c#0 running ready")
		w.Advance(time.Second)
		w.Want("going", "gone")
		// Only "late" and the second attempt of "crashed" were created.
		if c, s, b := w.Runtime.Calls("Create")-creates, w.Runtime.Calls("Start")-starts, w.Runtime.Calls("RunSandbox")-sandboxes; c != 2 || s != 2 || b != 1 {
			t.Errorf("made %d containers, started %d, made %d sandboxes", c, s, b)
		}
		for _, c := range w.Containers() {
			if c.Pod.UID == string(dead.UID) {
				t.Errorf("left of a pod deleted meanwhile: %+v", c)
			}
		}
		_ = late
	})
}

func TestARemovalWhileTheAgentIsDownCountsAsARestart(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web"))
		w.Runtime.Exit(containerID(p, 0), 3)
		w.Advance(0)
		w.Want("web", "Running, c#1 running ready (3 Error)")
		w.StopAgent()
		w.Runtime.RemoveBehind(containerID(p, 1))
		w.StartAgent()
		w.Advance(time.Minute)
		w.Want("web", "Running, c#2 running ready (137 ContainerStatusUnknown)")
	})
}

// The third exit causes a back-off of 20 s. The agent restarts after 15 s, so 5 s remain.
func TestABackoffOutlivesTheAgent(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web"))
		for attempt, wait := range []time.Duration{0, 10 * time.Second, 0} {
			w.Advance(time.Second)
			w.Runtime.Exit(containerID(p, uint32(attempt)), 1)
			w.Advance(wait)
		}
		w.Want("web", "Running, c#2 CrashLoopBackOff (1 Error)")
		w.Advance(15 * time.Second)
		w.RestartAgent()
		w.Want("web", "Running, c#2 CrashLoopBackOff (1 Error)")
		w.Advance(5*time.Second - time.Second/2)
		w.Want("web", "Running, c#2 CrashLoopBackOff (1 Error)")
		w.Advance(time.Second / 2)
		w.Want("web", "Running, c#3 running ready (1 Error)")
	})
}

func TestAReboot(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		web := w.Make(nodetest.Pod("web"))
		job := w.Make(nodetest.Pod("job", nodetest.Policy(corev1.RestartPolicyNever)))
		w.StopAgent()
		w.Runtime.Reboot()
		w.Disk.Reboot()
		w.Host.BootID = "b2"
		w.StartAgent()
		w.Advance(time.Second)
		w.Want("web", "Running, c#1 running ready (255 Unknown)")
		w.Want("job", "Failed, c#0 255 Unknown")
		if w.Pod("web").UID != web.UID || w.Pod("web").Status.PodIP != web.Status.PodIP && web.Status.PodIP != "" {
			t.Errorf("another pod: %+v", w.Pod("web"))
		}
		if got, want := w.Events("web"), "Created=2 Pulled=2 SandboxChanged=1 Started=2"; got != want {
			t.Errorf("events: %q, want %q", got, want)
		}
		n := w.Get(api.Key{Resource: "nodes", Name: nodetest.Node}).(*corev1.Node)
		if n.Status.NodeInfo.BootID != "b2" {
			t.Errorf("boot ID %q, want b2", n.Status.NodeInfo.BootID)
		}
		_ = job
	})
}

func TestRemovedContainersAndSandboxesAreRecreated(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web"))
		w.Advance(time.Second)
		w.Runtime.RemoveBehind(containerID(p, 0))
		w.Advance(0)
		w.Want("web", "Running, c#1 running ready (137 ContainerStatusUnknown)")

		// Unmounting a sandbox's namespaces causes no event, so the relist must find it.
		w.Runtime.BreakSandbox(string(p.UID))
		w.Advance(31 * time.Second)
		w.Want("web", "Running, c#2 running ready (0 Completed)")
		if got := condition(w.Pod("web"), corev1.PodReadyToStartContainers); got != "True" {
			t.Errorf("PodReadyToStartContainers is %s, want True", got)
		}

		// The removal of a sandbox with its containers is noticed immediately.
		if err := w.Runtime.RemoveSandbox(t.Context(), string(p.UID)); err != nil {
			t.Fatal(err)
		}
		w.Advance(time.Second)
		w.Want("web", "Running, c#3 running ready (137 ContainerStatusUnknown)")
		if w.Pod("web").UID != p.UID {
			t.Error("another pod")
		}
	})
}

func TestOrphansAreRemoved(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web"))
		const stray types.UID = "5a5a5a5a-0000-4000-8000-000000000000"
		foreign := func(uid types.UID, name string) container.Spec {
			return container.Spec{
				ID: pod.ContainerID(uid, name, 0), Sandbox: string(uid), Name: name, Image: nodetest.Image,
				Pod: container.Pod{Namespace: "default", Name: "x", UID: string(uid)},
			}
		}
		addOrphans := func() {
			t.Helper()
			_, err := w.Runtime.RunSandbox(t.Context(), container.SandboxSpec{ID: string(stray), Pod: container.Pod{UID: string(stray)}})
			odd := foreign(p.UID, "c")
			odd.ID, odd.Attempt = "odd", 9
			for _, s := range []container.Spec{foreign(stray, "x"), foreign(p.UID, "stranger"), odd} {
				err = errors.Join(err, w.Runtime.Create(t.Context(), s), w.Runtime.Start(t.Context(), s.ID))
			}
			if err != nil {
				t.Fatal(err)
			}
			w.Volumes.Put(stray)
			w.Volumes.Put("6b6b")
			w.Disk.PutLog(stray, "/logs/0.log")
			w.Disk.PutLog("7c7c", "/logs/0.log")
		}
		check := func() {
			t.Helper()
			if c := w.Containers(); len(c) != 1 || c[0].ID != containerID(p, 0) {
				t.Errorf("containers: %+v", c)
			}
			if s, _ := w.Runtime.Sandboxes(t.Context()); len(s) != 1 {
				t.Errorf("sandboxes: %+v, want 1", s)
			}
			if v, _ := w.Volumes.Pods(t.Context()); len(v) != 1 {
				t.Errorf("volumes: %v, want 1", v)
			}
			if f, _ := w.Disk.Pods(t.Context()); len(f) != 0 {
				t.Errorf("files: %v, want none", f)
			}
			w.Want("web", "Running, c#0 running ready")
		}
		addOrphans() // while the agent runs
		w.Advance(31 * time.Second)
		check()
		w.StopAgent()
		addOrphans() // while the agent is down
		w.StartAgent()
		w.Advance(31 * time.Second)
		check()
	})
}

func TestRecoveryFromARuntimeOutage(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		web := w.Make(nodetest.Pod("web"))
		died := w.Make(nodetest.Pod("died"))
		ready := func() string {
			n := w.Get(api.Key{Resource: "nodes", Name: nodetest.Node}).(*corev1.Node)
			for _, c := range n.Status.Conditions {
				if c.Type == corev1.NodeReady {
					return string(c.Status) + " " + c.Reason
				}
			}
			return "none"
		}
		if got, want := ready(), "True KubeletReady"; got != want {
			t.Fatalf("Ready is %q, want %q", got, want)
		}
		creates := w.Runtime.Calls("Create")
		w.Runtime.Disconnect()
		w.Advance(6 * time.Second)
		if got, want := ready(), "False KubeletNotReady"; got != want {
			t.Errorf("Ready is %q, want %q", got, want)
		}
		w.Runtime.Exit(containerID(died, 0), 1) // its event is lost
		w.Make(nodetest.Pod("late"))
		w.DeletePod("web", defaultGrace)
		w.Advance(time.Minute)
		w.Want("late", "Pending, c#0 ContainerCreating")
		w.Want("web", "Running, c#0 running ready")
		w.Runtime.Reconnect()
		w.Advance(10 * time.Second)
		if got, want := ready(), "True KubeletReady"; got != want {
			t.Errorf("Ready is %q, want %q", got, want)
		}
		w.Want("late", "Running, c#0 running ready")
		w.Want("died", "Running, c#1 running ready (1 Error)")
		w.Want("web", "gone")
		if got := w.Runtime.Calls("Create") - creates; got != 2 {
			t.Errorf("made %d containers, want 2", got)
		}
		_ = web
	})
}

func TestEveryActorIsRestarted(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Runtime.AddImage("deaf:1", fake.Behaviour{IgnoreTERM: true})
		p := w.Make(nodetest.Pod("web"))
		other := w.Make(nodetest.Pod("other"))
		looping := w.Make(nodetest.Pod("looping"))
		w.Runtime.Exit(containerID(looping, 0), 1)
		w.Advance(0)
		w.Runtime.Exit(containerID(looping, 1), 1)
		w.Advance(0)
		terminating := w.Make(nodetest.Pod("going", nodetest.Grace(10*time.Minute), func(p *corev1.Pod) { p.Spec.Containers[0].Image = "deaf:1" }))
		w.DeletePod("going", defaultGrace)
		w.Make(nodetest.Pod("waiting", func(p *corev1.Pod) { p.Spec.Containers[0].Image = "late:1" }))
		creates := w.Runtime.Calls("Create")
		for _, path := range []string{
			"node/images", "node/volumes", "node/machine", "node/pods", nodetest.Path(p), nodetest.Path(p) + "/c",
			nodetest.Path(terminating), nodetest.Path(terminating) + "/c", nodetest.Path(looping) + "/c", "control/registry",
		} {
			w.Crash(path)
			w.Advance(100 * time.Millisecond)
			if got := w.Runtime.Calls("Create"); got != creates {
				t.Errorf("after a failure of %s, %d containers were made", path, got-creates)
			}
			w.Want("web", "Running, c#0 running ready")
			w.Want("other", "Running, c#0 running ready")
			w.Want("looping", "Running, c#1 CrashLoopBackOff (1 Error)")
			w.Want("going", "Running, c#0 running ready")
			if got, want := w.Runtime.Signals(containerID(terminating, 0)), []syscall.Signal{syscall.SIGTERM}; !slices.Equal(got, want) {
				t.Errorf("after a failure of %s, signals %v, want %v", path, got, want)
			}
		}
		// The restarted actors notice a new image and restart an exited container.
		w.Runtime.AddImage("late:1", fake.Behaviour{})
		w.Advance(11 * time.Second)
		w.Want("waiting", "Running, c#0 running ready")
		w.Want("looping", "Running, c#2 running ready (1 Error)")
		w.Runtime.Exit(containerID(p, 0), 1)
		w.Advance(0)
		w.Want("web", "Running, c#1 running ready (1 Error)")
		w.Advance(10 * time.Minute)
		w.Want("going", "gone")
		_ = other
	})
}

// Each runtime call fails once, before or after taking effect, and the pod's lifecycle still completes.
// Done means that the call takes effect before it fails.
func TestAnyCallMayFail(t *testing.T) {
	t.Parallel()
	for _, method := range []string{"RunSandbox", "Image", "Create", "Start", "Container", "Signal", "RemoveSandbox", "Containers", "Sandboxes", "Version", "Configure"} {
		for _, done := range []bool{false, true} {
			for _, err := range []error{errors.New("input/output error"), container.ErrGone, container.ErrBusy} {
				t.Run(fmt.Sprintf("%s, done %v, %v", method, done, err), func(t *testing.T) {
					t.Parallel()
					nodetest.Run(t, func(w *nodetest.World) {
						fault := func() { w.Runtime.Inject(fake.Fault{Method: method, Err: err, Done: done}) }
						fault()
						p := w.Make(nodetest.Pod("web"))
						w.Advance(time.Minute)
						attempt := w.Pod("web").Status.ContainerStatuses[0].RestartCount
						if got := nodetest.State(w.Pod("web")); !strings.HasPrefix(got, fmt.Sprintf("Running, c#%d running ready", attempt)) {
							t.Fatalf("web: %s", got)
						}
						fault()
						w.Runtime.Exit(containerID(p, uint32(attempt)), 1)
						w.Advance(2 * time.Minute)
						if got := nodetest.State(w.Pod("web")); !strings.Contains(got, "running ready") {
							t.Errorf("web: %s", got)
						}
						fault()
						w.RestartAgent()
						w.Advance(time.Minute)
						fault()
						w.DeletePod("web", defaultGrace)
						w.Advance(2 * time.Minute)
						w.Want("web", "gone")
						// w.Nothing checks that no pod has left a container, sandbox, volume, file or actor on the
						// node.
						w.Nothing()
					})
				})
			}
		}
	}
}

// The pod's worker, its container's worker and their supervisor each get internal messages that are duplicates,
// outdated or about an unknown pod. No container may be created, and the pod must not be written.
func TestDoubleAndForeignMessagesChangeNothing(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web"))
		creates, version := w.Runtime.Calls("Create"), w.Pod("web").ResourceVersion
		for _, m := range []any{
			pod.Keep{Pod: w.Pod("web")},
			pod.Desired{Pod: w.Pod("web")},
			pod.Look{Found: pod.Found{}},
			pod.Written{Number: 1},
			pod.Mounted{UID: p.UID},
			pod.Unmounted{UID: p.UID},
			container.Event{Kind: container.Removed, ContainerID: string(p.UID)},
			container.Event{Kind: container.ContainerExited, ContainerID: containerID(p, 0)},
		} {
			w.Send(nodetest.Path(p), m)
		}
		for _, m := range []any{
			pod.Run{Pod: w.Pod("web"), Name: "c"},
			pod.Enter{Number: 1},
			pod.Seen{},
			pod.ImageFound{Name: nodetest.Image, Err: container.ErrNotFound},
			container.Event{Kind: container.ContainerExited, ContainerID: containerID(p, 0)},
			container.Event{Kind: container.Removed, ContainerID: containerID(p, 0)},
		} {
			w.Send(nodetest.Path(p)+"/c", m)
		}
		for _, m := range []any{
			&command.Synced{}, &command.Committed{ID: "another"},
			pod.Ended{UID: "nobody"},
			pod.Report{UID: "nobody", Number: 1},
			container.Event{Kind: container.Gap},
			pod.VolumesOf{},
		} {
			w.Send("node/pods", m)
		}
		w.Advance(time.Minute)
		w.Want("web", "Running, c#0 running ready")
		if w.Runtime.Calls("Create") != creates || w.Pod("web").ResourceVersion != version {
			t.Errorf("%d containers were made, version %s became %s", w.Runtime.Calls("Create")-creates, version, w.Pod("web").ResourceVersion)
		}
	})
}

// A node that starts while all servers are down runs its previous pods.
func TestAnAgentThatStartsWithoutALeader(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web"))
		w.Want("web", "Running, c#0 running ready")
		w.StopAgent()
		w.Leaderless.Store(true)
		w.Runtime.Reboot()
		w.Disk.Reboot()
		w.Host.BootID = "b2"
		w.StartAgent()
		w.Advance(10 * time.Second)
		if c := w.Containers(); !slices.ContainsFunc(c, func(c container.Container) bool { return c.State == container.Running }) {
			t.Errorf("nothing runs: %+v", c)
		}
		w.Leaderless.Store(false)
		w.Advance(20 * time.Second)
		w.Want("web", "Running, c#1 running ready (255 Unknown)")
		if now := w.Pod("web"); now.UID != p.UID {
			t.Error("the pod was replaced")
		}
	})
}
