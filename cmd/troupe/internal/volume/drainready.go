package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/kubectl/pkg/util/podutils"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
)

// This file makes "troupe drain --move-volumes" wait for the apps that it has moved.

// readyTimeout is how long moved pods may take to become ready, unless a flag sets a limit.
const readyTimeout = 5 * time.Minute

// lastLookTimeout bounds the final check of the pods, which also follows a timeout.
const lastLookTimeout = 10 * time.Second

// movedApp is a volumeGroup that has moved, with the replacements of its pods.
type movedApp struct {
	*volumeGroup
	settled chan struct{} // closed when watchApp no longer writes the following fields

	ready, unready []string // pod names
}

// isLongRunning reports whether a pod is expected to come back and stay. A Job's may complete, or not be retried.
func isLongRunning(p *corev1.Pod) bool {
	owner := metav1.GetControllerOf(p)
	return owner != nil && owner.Kind != "Job" && p.DeletionTimestamp == nil
}

// recovered reports whether as many pods are ready as before the move.
func (a *movedApp) recovered() bool {
	before := 0
	for _, p := range a.pods {
		if isLongRunning(p) && podutils.IsPodReady(p) {
			before++
		}
	}
	return len(a.ready) >= before
}

// observe finds the replacements among the pods of the app's namespace. The move has deleted the original pods.
func (a *movedApp) observe(pods []corev1.Pod) {
	a.ready, a.unready = nil, nil
	for i := range pods {
		switch p := &pods[i]; {
		case !isLongRunning(p), !a.isUsedBy(p):
		case podutils.IsPodReady(p):
			a.ready = append(a.ready, p.Name)
		default:
			a.unready = append(a.unready, p.Name)
		}
	}
}

// observeRelapse takes back the readiness of pods that have failed since. A pod that is gone still counts as ready.
func (a *movedApp) observeRelapse(pods []corev1.Pod) {
	for i := range pods {
		p := &pods[i]
		if at := slices.Index(a.ready, p.Name); at >= 0 && isLongRunning(p) && !podutils.IsPodReady(p) {
			a.ready = slices.Delete(a.ready, at, at+1)
			a.unready = append(a.unready, p.Name)
		}
	}
}

func (g *volumeGroup) namespace() string { return g.volumes[0].Spec.ClaimRef.Namespace }

func (g *volumeGroup) isUsedBy(p *corev1.Pod) bool {
	isInGroup := func(claim api.Key) bool {
		return slices.ContainsFunc(g.volumes, func(v managedVolume) bool { return v.Spec.ClaimRef.Name == claim.Name })
	}
	return !api.Ended(p.Status.Phase) && slices.ContainsFunc(api.ClaimsOf(p), isInGroup)
}

// refreshPods reads a group's pods again, because its app can have started or gone to sleep during earlier moves.
func (d *volumeDrain) refreshPods(ctx context.Context, g *volumeGroup) error {
	pods, err := d.helper.Client.CoreV1().Pods(g.namespace()).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	g.pods = nil
	for i := range pods.Items {
		if p := &pods.Items[i]; g.isUsedBy(p) && p.Spec.NodeName != "" {
			g.pods = append(g.pods, p)
		}
	}
	return nil
}

// problem describes the pods that are not ready, or is nil.
func (a *movedApp) problem() (problems error) {
	for _, name := range a.unready {
		problems = errors.Join(problems, fmt.Errorf(`pod %s/%s is not ready: run "troupe why pod -n %[1]s %[2]s"`, a.namespace(), name))
	}
	allReplaced := len(a.ready) > 0 && a.recovered()
	if problems != nil || allReplaced {
		return problems
	}
	return fmt.Errorf(`a pod of PVC %s has not been re-created yet: run "troupe why -n %s"`, persistent.ClaimOf(a.volumes[0].PersistentVolume), a.namespace())
}

// watchApp follows a group from its move until it has recovered or ctx ends. By the end of a long drain, an app can
// be asleep or scaled down.
func (d *volumeDrain) watchApp(ctx context.Context, g *volumeGroup) *movedApp {
	app := &movedApp{volumeGroup: g, settled: make(chan struct{})}
	go func() {
		defer close(app.settled)
		_ = wait.PollUntilContextCancel(ctx, 5*pollInterval, true, func(ctx context.Context) (bool, error) { // app has the result
			pods, err := d.helper.Client.CoreV1().Pods(app.namespace()).List(ctx, metav1.ListOptions{})
			if err == nil { // otherwise the next poll retries
				app.observe(pods.Items)
			}
			return err == nil && app.recovered(), nil
		})
	}()
	return app
}

// lookAgain returns an app's final state. If it has failed since its move, perhaps because the drain has moved its
// database, it gets the remaining time.
func (d *volumeDrain) lookAgain(ctx context.Context, app *movedApp) *movedApp {
	listing, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastLookTimeout)
	defer cancel()
	if pods, err := d.helper.Client.CoreV1().Pods(app.namespace()).List(listing, metav1.ListOptions{}); err == nil {
		app.observeRelapse(pods.Items)
	}
	if !app.recovered() && ctx.Err() == nil {
		app = d.watchApp(ctx, app.volumeGroup)
		<-app.settled
	}
	return app
}

// awaitApps fails if an app has not recovered when its watch ends. A pod that was not ready before its move gets only
// a warning, so that a broken app does not hold up a drain.
func (d *volumeDrain) awaitApps(ctx context.Context, apps []*movedApp) error {
	if len(apps) > 0 {
		fmt.Fprintln(d.ErrOut, "waiting until the moved pods are ready")
	}
	for _, app := range apps {
		<-app.settled
	}
	var failures error
	for _, app := range apps {
		app = d.lookAgain(ctx, app)
		for _, name := range app.ready {
			fmt.Fprintf(d.ErrOut, "pod %s/%s is ready\n", app.namespace(), name)
		}
		switch problem := app.problem(); {
		case !app.recovered():
			failures = errors.Join(failures, problem)
		case problem != nil:
			fmt.Fprintf(d.ErrOut, "Warning: not waiting for an app that was not ready before its move: %v\n", problem)
		}
	}
	if failures != nil {
		return fmt.Errorf("the volumes were moved and the pods evicted, but not all moved apps became ready in time:\n%w", failures)
	}
	return nil
}
