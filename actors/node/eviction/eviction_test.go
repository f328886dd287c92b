package eviction_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/node/eviction"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const gib = 1 << 30

// world is a 100 GiB disk with the pods that use it.
type world struct {
	*actortest.Kit
	mu       sync.Mutex
	free     int64
	images   int64 // bytes that garbage collection frees
	pods     []*corev1.Pod
	used     map[types.UID]int64
	messages []string
}

func (w *world) Facts(context.Context) (host.Facts, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return host.Facts{Storage: 100 * gib, StorageFree: w.free, Memory: 16 * gib, MemoryFree: 15 * gib, PIDsMax: 1 << 22}, nil
}

func (w *world) Pods() ([]*corev1.Pod, uint64, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.pods, 1, nil
}

func (w *world) Used(_ context.Context, uid types.UID) (pod.Files, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return pod.Files{All: w.used[uid]}, nil
}

func (w *world) add(name string, used int64) {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name)},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c"}}},
		Status: corev1.PodStatus{
			Phase:             corev1.PodRunning,
			Conditions:        []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
			ContainerStatuses: []corev1.ContainerStatus{{Name: "c", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}},
		},
	}
	w.pods, w.used[p.UID] = append(w.pods, p), used
}

// takeMessages returns what the actor has sent since the last call: "images" for image garbage collection, "Failed
// POD" for a status, and "Evicted POD" for an Event.
func (w *world) takeMessages() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	messages := strings.Join(w.messages, ", ")
	w.messages = nil
	return messages
}

// receive plays the other actors: image garbage collection, the recorder of Events (pod.Note), and the registry, which
// stores API writes. An evicted pod's space is freed immediately.
func (w *world) receive(ctx actor.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch m := ctx.Message().(type) {
	case pod.CollectImages:
		w.messages = append(w.messages, "images")
		w.free += w.images
		w.images = 0
		ctx.Respond(pod.ImagesCollected{})
	case pod.Note:
		w.messages = append(w.messages, m.Reason+" "+m.Pod.Name)
	case *command.Commit:
		p := m.Changes[0].Object.(*corev1.Pod)
		w.messages = append(w.messages, string(p.Status.Phase)+" "+p.Name)
		for i := range w.pods {
			if w.pods[i].UID == p.UID {
				w.pods[i] = p
			}
		}
		w.free += w.used[p.UID]
		ctx.Respond(&command.Committed{ID: m.ID, Results: make([]command.Result, 1)})
	}
}

func run(t *testing.T, body func(w *world)) {
	t.Helper()
	w := &world{free: 50 * gib, used: map[types.UID]int64{}}
	var kit *actortest.Kit
	pidOf := func(path string) func() *actor.PID { return func() *actor.PID { return kit.PID(path) } }
	producer := func() actor.Actor {
		return eviction.New(eviction.Config{
			Kernel: mailbox.Real(), Log: kit.Log(), Registry: pidOf("control/registry"), Images: pidOf("node/images"), Pods: pidOf("node/pods"),
			Feed: w, Runtime: fake.New(fake.Options{}), Host: w, Disk: w,
		})()
	}
	actortest.Run(t, producer, func(k *actortest.Kit) {
		kit, w.Kit = k, k
		for _, path := range []string{"control/registry", "node/images", "node/pods"} {
			k.Play(path, w.receive)
		}
		body(w)
	})
}

// Disk pressure begins below 10 GiB free. The actor checks every 10 s, collects images at most every 5 minutes, and
// waits up to 30 s for an evicted pod's files to disappear. It spares a pod that uses next to nothing.
func TestImagesAreRemovedBeforeTheLargestPodIsEvicted(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		w.Advance(time.Minute)
		if got := w.takeMessages(); got != "" {
			t.Errorf("with half of the disk free: %s, want none", got)
		}
		w.free, w.images = 9*gib, 2*gib
		w.Advance(time.Minute)
		if got := w.takeMessages(); got != "images" {
			t.Errorf("when removing images is enough: %s, want images", got)
		}
		w.add("small", 5*gib)
		w.add("large", 6*gib)
		w.add("tiny", 1<<20)
		w.free = 1 * gib
		w.Advance(11 * time.Second)
		if got, want := w.takeMessages(), "Failed large, Evicted large"; got != want {
			t.Errorf("one pod at a time: %q, want %q", got, want)
		}
		if s := w.pods[1].Status; s.Reason != "Evicted" || !strings.HasPrefix(s.Message, "The node was low on resource: ephemeral-storage.") ||
			s.ContainerStatuses[0].State.Running != nil || s.Conditions[0].Status != corev1.ConditionFalse {
			t.Errorf("got %+v, want an evicted pod that is neither running nor ready", s)
		}
		w.Advance(15 * time.Second)
		if got := w.takeMessages(); got != "" {
			t.Errorf("while its files are being removed: %s, want none", got)
		}
		w.Advance(time.Minute)
		if got, want := w.takeMessages(), "Failed small, Evicted small"; got != want {
			t.Errorf("it was not enough, and the tiny one would free nothing: %q, want %q", got, want)
		}
		w.free = 9 * gib
		w.Advance(5 * time.Minute)
		if got := w.takeMessages(); got != "images" {
			t.Errorf("when no eviction would help: %s, want images", got)
		}
	})
}

func TestAPodWithinItsRequestIsEvictedLast(t *testing.T) {
	run(t, func(w *world) {
		w.free = 17 * gib
		w.Start()
		w.Advance(11 * time.Second)
		w.add("asked", 6*gib)
		w.add("took", 3*gib)
		w.pods[0].Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("8Gi")}
		w.free = 8 * gib
		w.Advance(30 * time.Second)
		if got := w.takeMessages(); got != "images, Failed took, Evicted took" {
			t.Errorf("got %s, want image collection, then the eviction of took", got)
		}
	})
}
