//go:build integration && long

package churn_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/test/e2e"
)

const (
	concurrentPods = 8
	podsPerReport  = 250
	maxFailedPods  = 20 // each fails the test, and this many stop it
	timeout        = 10 * time.Minute
	eventTTL       = time.Hour
)

// workload creates and deletes the pods.
type workload struct {
	*node
	pods          cache.Store
	began         time.Time
	started       int
	failed        atomic.Int32
	deletedEvents []time.Time // when each was created
}

func startWorkload(n *node) *workload {
	n.TroupeIn(sharedObjects, "apply", "-f", "-")
	source := cache.NewListWatchFromClient(n.api.CoreV1().RESTClient(), "pods", n.Namespace, fields.Everything())
	informer := cache.NewSharedInformer(source, &corev1.Pod{}, 0)
	go informer.RunWithContext(n.t.Context())
	return &workload{node: n, pods: informer.GetStore(), began: time.Now()}
}

// run returns once count further pods have run and are deleted.
func (w *workload) run(count int) {
	var running sync.WaitGroup
	defer running.Wait()
	slots := make(chan struct{}, concurrentPods)
	for range count {
		slots <- struct{}{}
		if w.failed.Load() >= maxFailedPods {
			w.t.Fatalf("stopping after %d failed pods", maxFailedPods)
		}
		v := variantOf(w.started)
		id := fmt.Sprintf("%s-%06d", v.name, w.started)
		running.Go(func() {
			if err := w.runPod(v, id); err != nil {
				w.t.Errorf("pod %s: %v", id, err)
				w.failed.Add(1)
			}
			<-slots
		})
		w.started++
		if w.started%podsPerReport == 0 {
			w.t.Logf("%d of %d pods after %s", w.started, *pods, time.Since(w.began).Round(time.Second))
			w.measureMetrics(sample{}) // a scrape of running pods can create state for them
		}
	}
}

func (w *workload) runPod(v variant, id string) error {
	if err := w.create(v, id); err != nil {
		return fmt.Errorf("create: %w", err)
	}
	runErr := w.await(id, "run", func(p *corev1.Pod) bool { return p != nil && v.deleteAt(p) })
	if err := w.delete(v, id); err != nil {
		return errors.Join(runErr, fmt.Errorf("delete: %w", err))
	}
	return errors.Join(runErr, w.await(id, "disappear", func(p *corev1.Pod) bool { return p == nil }))
}

func (w *workload) create(v variant, id string) error {
	ctx, cancel := context.WithTimeout(w.t.Context(), timeout)
	defer cancel()
	template := v.template(id)
	meta := metav1.ObjectMeta{Name: id, Labels: template.Labels}
	if v.asJob {
		job := &batchv1.Job{ObjectMeta: meta, Spec: batchv1.JobSpec{Template: template, BackoffLimit: new(int32(0))}}
		_, err := w.api.BatchV1().Jobs(w.Namespace).Create(ctx, job, metav1.CreateOptions{})
		return err
	}
	_, err := w.api.CoreV1().Pods(w.Namespace).Create(ctx, &corev1.Pod{ObjectMeta: meta, Spec: template.Spec}, metav1.CreateOptions{})
	return err
}

func (w *workload) delete(v variant, id string) error {
	ctx, cancel := context.WithTimeout(w.t.Context(), timeout)
	defer cancel()
	options := metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationBackground)}
	if v.asJob {
		return w.api.BatchV1().Jobs(w.Namespace).Delete(ctx, id, options)
	}
	return w.api.CoreV1().Pods(w.Namespace).Delete(ctx, id, options)
}

// await polls the informer's cache, which costs the node nothing. The condition gets nil for a missing pod.
func (w *workload) await(id, what string, condition func(*corev1.Pod) bool) error {
	var p *corev1.Pod
	err := wait.PollUntilContextTimeout(w.t.Context(), 100*time.Millisecond, timeout, true, func(context.Context) (bool, error) {
		p = w.find(id)
		return condition(p), nil
	})
	switch {
	case err == nil:
		return nil
	case p == nil:
		return fmt.Errorf("it does not exist: %w", err)
	default:
		return fmt.Errorf("it did not %s, and is %s (%s): %w", what, p.Status.Phase, e2e.ContainerStates(p), err)
	}
}

func (w *workload) find(id string) *corev1.Pod {
	for _, object := range w.pods.List() {
		if p := object.(*corev1.Pod); p.Labels[idLabel] == id {
			return p
		}
	}
	return nil
}

// deleteEvents anticipates the expiry of Events, which no setting shortens. Their number would otherwise depend on
// the machine's speed, and hide a small leak.
func (w *workload) deleteEvents() {
	ctx, cancel := context.WithTimeout(w.t.Context(), timeout)
	defer cancel()
	events := w.api.CoreV1().Events(w.Namespace)
	list, err := events.List(ctx, metav1.ListOptions{})
	if err != nil {
		w.report(err)
		return
	}
	for _, e := range list.Items {
		w.deletedEvents = append(w.deletedEvents, e.CreationTimestamp.Time)
	}
	w.report(events.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
}

// recentEvents counts the deleted Events whose names the garbage collector still has in its expiry queue.
func (w *workload) recentEvents() (count int64) {
	for _, created := range w.deletedEvents {
		if time.Since(created) < eventTTL {
			count++
		}
	}
	return count
}
