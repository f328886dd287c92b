package kubectl

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kubectl/pkg/cmd/logs"
	"k8s.io/kubectl/pkg/cmd/util/podcmd"
	"k8s.io/kubectl/pkg/polymorphichelpers"
)

const (
	// defaultMaxStreams replaces kubectl's default of 5, which a rollout of a few replicas would exceed.
	defaultMaxStreams = 200
	reconnectDelay    = time.Second
)

// replacesPods reports whether o is a workload that runs until it is deleted.
func replacesPods(o runtime.Object) bool {
	switch o.(type) {
	case *appsv1.Deployment, *appsv1.StatefulSet, *appsv1.DaemonSet, *appsv1.ReplicaSet, *corev1.ReplicationController:
		return true
	}
	return false
}

// workloadLogs follows the containers of every pod that a workload selects, now or later.
type workloadLogs struct {
	options    *logs.LogsOptions
	pods       corev1client.PodInterface
	prefix     func(pod, container string) string
	maxStreams int
	fail       context.CancelCauseFunc

	outMu sync.Mutex // serializes the output of all containers

	mu        sync.Mutex
	followers map[podContainer]*containerLog
}

type podContainer struct {
	uid  types.UID
	name string
}

// followWorkload runs until it is interrupted or fails.
func followWorkload(cmd *cobra.Command, client kubernetes.Interface, o *logs.LogsOptions) error {
	namespace, selector, err := polymorphichelpers.SelectorsForObject(o.Object)
	if err != nil {
		return err
	}
	pods := FollowedPods{Namespace: namespace, Selector: selector.String(), Prefix: logPrefix}
	if cmd.Flags().Changed("max-log-requests") {
		pods.maxStreams = o.MaxFollowConcurrency
	}
	return pods.Follow(cmd.Context(), client, o)
}

// FollowedPods are the pods that match a label selector, now or later.
type FollowedPods struct {
	Namespace  string
	Selector   string
	Prefix     func(pod, container string) string // of each line
	maxStreams int
}

// Follow prints the pods' logs until parent ends or a request is refused.
func (f FollowedPods) Follow(parent context.Context, client kubernetes.Interface, o *logs.LogsOptions) error {
	ctx, fail := context.WithCancelCause(parent)
	defer fail(nil)
	w := &workloadLogs{
		options:    o,
		pods:       client.CoreV1().Pods(f.Namespace),
		prefix:     f.Prefix,
		maxStreams: cmp.Or(f.maxStreams, defaultMaxStreams),
		fail:       fail,
		followers:  map[podContainer]*containerLog{},
	}
	listWatch := cache.NewFilteredListWatchFromClient(client.CoreV1().RESTClient(), "pods", f.Namespace, func(list *metav1.ListOptions) {
		list.LabelSelector = f.Selector
	})
	const noResync = 0
	informer := cache.NewSharedInformer(listWatch, &corev1.Pod{}, noResync)
	if err := informer.SetWatchErrorHandler(func(_ *cache.Reflector, err error) {
		if apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err) {
			fail(err)
		}
	}); err != nil {
		return err
	}
	if _, err := informer.AddEventHandler(cache.ResourceEventHandlerDetailedFuncs{
		AddFunc:    func(pod any, initial bool) { w.update(ctx, pod.(*corev1.Pod), initial) },
		UpdateFunc: func(old, pod any) { w.replace(ctx, old.(*corev1.Pod), pod.(*corev1.Pod)) },
		DeleteFunc: func(pod any) {
			if unknown, ok := pod.(cache.DeletedFinalStateUnknown); ok {
				pod = unknown.Obj
			}
			w.remove(pod.(*corev1.Pod))
		},
	}); err != nil {
		return err
	}
	informer.RunWithContext(ctx)
	if parent.Err() != nil {
		return nil
	}
	return context.Cause(ctx)
}

func (w *workloadLogs) replace(ctx context.Context, old, pod *corev1.Pod) {
	if old.UID != pod.UID { // the watch missed a deletion
		w.remove(old)
	}
	w.update(ctx, pod, false)
}

// update follows the containers of pod that have started. --tail and --since apply to the initial pods.
func (w *workloadLogs) update(ctx context.Context, pod *corev1.Pod, initial bool) {
	selected := ""
	if !w.options.AllContainers {
		const quiet = true
		c, err := podcmd.FindOrDefaultContainerByName(pod, w.options.Container, quiet, io.Discard)
		if err != nil {
			if initial {
				w.fail(err)
			}
			return
		}
		selected = c.Name
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, status := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses, pod.Status.EphemeralContainerStatuses) {
		run := lastRun(status)
		if run == "" || selected != "" && status.Name != selected {
			continue
		}
		key := podContainer{pod.UID, status.Name}
		c := w.followers[key]
		if c == nil {
			if len(w.followers) >= w.maxStreams {
				w.fail(fmt.Errorf("the workload has more than %d containers to follow: raise --max-log-requests", w.maxStreams))
				return
			}
			c = &containerLog{workloadLogs: w, pod: pod.Name, started: make(chan struct{}, 1), deleted: make(chan struct{})}
			if initial {
				c.request = *w.options.Options.(*corev1.PodLogOptions)
			}
			c.request.Container = status.Name
			c.request.Follow = true
			c.request.Timestamps = true
			w.followers[key] = c
			go c.follow(ctx)
		}
		if run != c.containerID {
			c.containerID = run
			select {
			case c.started <- struct{}{}:
			default:
			}
		}
	}
}

// lastRun returns the ID of the container's current or last run, or "" if it has never run.
func lastRun(status corev1.ContainerStatus) string {
	switch last := status.LastTerminationState.Terminated; {
	case status.State.Waiting == nil:
		return status.ContainerID
	case last != nil:
		return last.ContainerID
	}
	return ""
}

func (w *workloadLogs) remove(pod *corev1.Pod) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for key, c := range w.followers {
		if key.uid == pod.UID {
			close(c.deleted)
			delete(w.followers, key)
		}
	}
}

// containerLog follows one container across its restarts and across broken connections.
type containerLog struct {
	*workloadLogs
	pod         string
	containerID string        // guarded by workloadLogs.mu
	started     chan struct{} // signals a new run
	deleted     chan struct{} // closed when the pod is gone

	request            corev1.PodLogOptions
	lastTime           time.Time // the timestamp of the last printed line
	printedAtLastTime  int       // lines with that timestamp that were printed
	receivedAtLastTime int       // lines with that timestamp in the current response
}

// follow reads the log each time the container starts, and retries after errors, until the pod is
// deleted.
func (c *containerLog) follow(ctx context.Context) {
	var err error
	for {
		var retry <-chan time.Time
		if err != nil {
			retry = time.After(reconnectDelay)
		}
		select {
		case <-ctx.Done():
			return
		case <-c.deleted:
			// Lines may be unread: fetch them from the log that the node keeps of the deleted pod.
			if err != nil || len(c.started) > 0 {
				c.warn(c.read(ctx, true))
			}
			return
		case <-c.started:
		case <-retry:
		}
		previousErr := err
		err = c.read(ctx, false)
		switch {
		case apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err):
			c.fail(err)
		case previousErr == nil && !apierrors.IsNotFound(err) && ctx.Err() == nil: // warn once per outage
			c.warn(err)
		}
	}
}

// read prints the lines that follow the last printed one.
func (c *containerLog) read(ctx context.Context, deleted bool) error {
	if !c.lastTime.IsZero() {
		c.request.TailLines = nil
		c.request.SinceSeconds = nil
		c.request.SinceTime = &metav1.Time{Time: c.lastTime}
	}
	request := c.pods.GetLogs(c.pod, &c.request)
	if deleted {
		request = request.Param("deleted", "true")
	}
	c.receivedAtLastTime = 0
	err := logs.DefaultConsumeRequest(ctx, request, c)
	if err == nil {
		c.request.TailLines = nil // the next run is printed from its start
	}
	return err
}

// Write implements [io.Writer] for one line with a timestamp. It drops lines that were printed
// before: sinceTime has a precision of one second.
func (c *containerLog) Write(line []byte) (int, error) {
	stamp, text, _ := bytes.Cut(line, []byte(" "))
	at, err := time.Parse(time.RFC3339Nano, string(stamp))
	if err != nil { // the end of a response, perhaps within a timestamp
		return len(line), nil
	}
	switch {
	case at.Before(c.lastTime) && c.receivedAtLastTime == 0: // the response has not reached the last printed line
		return len(line), nil
	case !at.Equal(c.lastTime):
		c.lastTime = at
		c.printedAtLastTime = 0
		c.receivedAtLastTime = 0
	}
	c.receivedAtLastTime++
	if c.receivedAtLastTime <= c.printedAtLastTime {
		return len(line), nil
	}
	c.printedAtLastTime++
	if c.options.Timestamps {
		text = line
	}
	c.outMu.Lock()
	defer c.outMu.Unlock()
	if _, err := fmt.Fprintf(c.options.Out, "%s%s\n", c.prefix(c.pod, c.request.Container), bytes.TrimSuffix(text, []byte("\n"))); err != nil {
		c.fail(err)
		return 0, err
	}
	return len(line), nil
}

func (c *containerLog) warn(err error) {
	if err != nil {
		c.outMu.Lock()
		defer c.outMu.Unlock()
		fmt.Fprintf(c.options.ErrOut, "Warning: %s%v\n", logPrefix(c.pod, c.request.Container), err)
	}
}
