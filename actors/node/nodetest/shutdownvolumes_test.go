package nodetest_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/internal/must"
)

// slowVolume is one pod's external volume, whose driver takes time.
type slowVolume struct {
	user                       types.UID
	unmountTime, unstageTime   time.Duration
	released, awaited, flushed atomic.Bool
}

func addSlowVolume(w *nodetest.World, user *corev1.Pod, unmountTime, unstageTime time.Duration) *slowVolume {
	v := &slowVolume{user: user.UID, unmountTime: unmountTime, unstageTime: unstageTime}
	w.External = v
	w.RestartAgent()
	w.Advance(time.Second)
	return v
}

func (v *slowVolume) UnmountExternal(ctx context.Context, uid types.UID) error {
	if uid != v.user {
		return nil
	}
	v.released.Store(true)
	select {
	case <-ctx.Done():
	case <-time.After(v.unmountTime):
	}
	return ctx.Err()
}

func (v *slowVolume) AwaitUnstaged(_ context.Context, timeout time.Duration) ([]types.UID, error) {
	if !v.released.Load() {
		return []types.UID{v.user}, nil
	}
	if !v.awaited.Swap(true) {
		time.Sleep(min(timeout, v.unstageTime))
		v.flushed.Store(timeout < v.unstageTime)
	}
	return nil, nil
}

func (*slowVolume) AwaitReported(context.Context, time.Duration) error { return nil }

func createWithPriority(w *nodetest.World, name string, priority int32) *corev1.Pod {
	return w.Make(nodetest.Pod(name, func(p *corev1.Pod) { p.Spec.Priority = &priority }))
}

func createDriver(w *nodetest.World) *corev1.Pod {
	return w.Make(nodetest.Pod("driver", func(p *corev1.Pod) {
		registry := &corev1.HostPathVolumeSource{Path: "/var/lib/kubelet/plugins_registry/"}
		p.Spec.Volumes = []corev1.Volume{{Name: "registry", VolumeSource: corev1.VolumeSource{HostPath: registry}}}
	}))
}

func TestAShutdownUnstagesVolumesBeforeTheNextPriority(t *testing.T) {
	for name, disturb := range map[string]func(*nodetest.World){
		"undisturbed":           func(*nodetest.World) {},
		"without a quorum":      func(w *nodetest.World) { w.Leaderless.Store(true) },
		"the app is evicted":    func(w *nodetest.World) { w.Advance(time.Second); w.DeletePod("app", defaultGrace) },
		"the engine is evicted": func(w *nodetest.World) { w.DeletePod("engine", defaultGrace) },
	} {
		for _, policy := range []corev1.RestartPolicy{corev1.RestartPolicyAlways, corev1.RestartPolicyNever} {
			t.Run(name+"/"+string(policy), func(t *testing.T) {
				nodetest.Run(t, func(w *nodetest.World) {
					app, engine := w.Make(nodetest.Pod("app", nodetest.Policy(policy))), createWithPriority(w, "engine", 1000)
					volume := addSlowVolume(w, app, 2*time.Second, 6*time.Second)
					until, finished := beginShutdown(w)
					disturb(w)
					until(6 * time.Second)
					wantRunning(w, "engine", app, engine)
					until(18 * time.Second)
					wantRunning(w, "", app, engine)
					finished()
					if volume.flushed.Load() {
						t.Error("the volume was only flushed")
					}
				})
			})
		}
	}
}

func TestAHungDriverDelaysOnlyItsStepOfAShutdown(t *testing.T) {
	for name, unmountTime := range map[string]time.Duration{"unmount": time.Hour, "unstage": 0} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				app, engine := createWithPriority(w, "app", 0), createWithPriority(w, "engine", 1000)
				volume := addSlowVolume(w, app, unmountTime, time.Hour)
				until, finished := beginShutdown(w)
				until(21 * time.Second)
				wantRunning(w, "engine", app, engine)
				until(25 * time.Second)
				finished()
				if !volume.flushed.Load() {
					t.Error("the volume was not flushed")
				}
			})
		})
	}
}

// The driver has no PriorityClass, and the app would use all the time that it gets.
func TestAShutdownKeepsTheDriverAndTimeForUnmounting(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		app := createIgnoringTERM(w, "app", 0, time.Hour)
		driver := createDriver(w)
		addSlowVolume(w, app, 2*time.Second, 2*time.Second)
		until, finished := beginShutdown(w)
		until(24 * time.Second)
		wantRunning(w, "app driver", app, driver)
		until(28 * time.Second)
		wantRunning(w, "driver", app, driver)
		until(31 * time.Second)
		finished()
	})
}

// Two critical priorities would share the last 10 s.
func TestAPodWithVolumesSharesNoStepWithAHigherPriority(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		createIgnoringTERM(w, "slow", 0, time.Hour)
		app, engine := createWithPriority(w, "app", 2_000_000_000), createWithPriority(w, "engine", 2_000_001_000)
		addSlowVolume(w, app, 2*time.Second, 2*time.Second)
		until, finished := beginShutdown(w)
		until(33 * time.Second)
		wantRunning(w, "engine", app, engine)
		until(40 * time.Second)
		finished()
	})
}

func TestDownGivesEachPriorityItsGracePeriod(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		app, db := createIgnoringTERM(w, "app", 0, time.Second), createIgnoringTERM(w, "db", 1000, time.Hour)
		result := make(chan error, 1)
		go func() { result <- agent.New(w.Agent.Config).StopPods(w.T.Context(), time.Minute) }()
		for _, want := range []string{"app db", "db"} {
			w.Advance(59 * time.Second)
			wantRunning(w, want, app, db)
		}
		w.Advance(5 * time.Second)
		wantRunning(w, "", app, db)
		must.Succeed(t, <-result)
	})
}

func TestADriverOutlastsANodeCriticalPod(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		app, driver := createWithPriority(w, "app", 2_000_001_000), createDriver(w)
		addSlowVolume(w, app, 2*time.Second, 2*time.Second)
		until, finished := beginShutdown(w)
		until(3 * time.Second)
		wantRunning(w, "driver", app, driver)
		until(10 * time.Second)
		finished()
	})
}

// The containers exit with code 0, unless their preStop hook delays the signal.
func TestDownNeitherFinishesNorEvictsAPod(t *testing.T) {
	for _, policy := range []corev1.RestartPolicy{corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever} {
		t.Run(string(policy), func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				app := w.Make(nodetest.Pod("app", nodetest.Policy(policy), func(p *corev1.Pod) {
					p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: 20}}}
				}))
				volume := addSlowVolume(w, app, time.Second, time.Second)
				result := make(chan error, 1)
				go func() { result <- agent.New(w.Agent.Config).StopPods(w.T.Context(), time.Minute) }()
				w.Advance(10 * time.Second)
				wantRunning(w, "", app)
				must.Succeed(t, <-result)
				if !volume.released.Load() {
					t.Error("the volume is still mounted")
				}
				if p := w.Pod("app"); p.Status.Phase != corev1.PodRunning || podutil.IsPodReady(p) || shutdown.Affects(p) {
					t.Errorf("want an unready, running pod that is not marked for eviction, got %+v", p.Status)
				}
				if _, taints := nodeReady(w); taints > 0 {
					t.Error("the node is tainted")
				}
			})
		})
	}
}

func TestCleanStopsCauseNoBackoff(t *testing.T) {
	downAndUp := func(w *nodetest.World) { // keeps the checkpoints
		w.StopAgent()
		w.Runtime.Reboot()
		w.StartAgent()
		w.Advance(time.Second)
	}
	nodetest.Run(t, func(w *nodetest.World) {
		web := w.Make(nodetest.Pod("web"))
		for _, restart := range slices.Repeat([]func(*nodetest.World){reboot, downAndUp}, 3) {
			until, finished := beginShutdown(w)
			until(2 * time.Second)
			finished()
			restart(w)
			wantRunning(w, "web", web)
		}
	})
}
