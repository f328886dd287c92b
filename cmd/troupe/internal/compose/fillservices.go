package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

// This file stops the services whose data a fill reads or replaces, and starts them again if a fill fails.

// fillVolumes makes all copies, and deletes the conflicting workloads, which [up.startServices] re-creates.
func (u *up) fillVolumes(ctx context.Context) error {
	affected := filter(u.owned, u.stopsForFill)
	running, err := u.runningWorkloads(ctx, affected)
	if err != nil {
		return err
	}
	u.stoppedForFills = indexByKey(running)
	if err := u.stopAndFill(ctx, affected); err != nil {
		return errors.Join(err, concurrently(running, func(live *object) error { return u.resumeAfterFill(ctx, live) }))
	}
	// A PVC supersedes its directory only when no workload can start on the directory again.
	remaining := filter(affected, func(live *object) bool { return !u.blocksImport(live) })
	if err := u.removeAll(ctx, remaining, nil); err != nil {
		return err
	}
	return concurrently(filter(u.fills, fill.isBindMount), func(f fill) error { return u.recordFill(ctx, f) })
}

// stopAndFill copies the bind mounts first, because their pods can stay meanwhile.
func (u *up) stopAndFill(ctx context.Context, affected []*object) error {
	if err := u.stopForFills(ctx, affected); err != nil {
		return err
	}
	for _, f := range filter(u.fills, fill.isBindMount) {
		if err := u.fillVolume(ctx, f); err != nil {
			return f.failure(err)
		}
	}
	restarted, err := u.runningWorkloads(ctx, affected)
	if err != nil {
		return err
	}
	if len(restarted) > 0 { // as after an eviction
		return fmt.Errorf("%s has started again, so the copy could miss its writes: repeat the command", keyOf(restarted[0]))
	}
	if err := u.removeAll(ctx, filter(affected, u.blocksImport), nil); err != nil {
		return err
	}
	for _, f := range slices.DeleteFunc(slices.Clone(u.fills), fill.isBindMount) {
		if err := u.fillVolume(ctx, f); err != nil {
			return f.failure(err)
		}
		if err := u.recordFill(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// stopForFills stops the containers of workloads, and saves the VOLUMEs that are stored with their pods.
func (u *up) stopForFills(ctx context.Context, workloads []*object) error {
	for _, stage := range stopOrder(workloads) {
		if err := concurrently(stage, func(live *object) error {
			u.report("%s: stopping for the copy", live.GetName())
			return u.stopInPlace(ctx, live)
		}); err != nil {
			return err
		}
	}
	stopped := indexByKey(workloads)
	for _, s := range u.plan.Services {
		if stopped[keyOf(s.Workload)] == nil {
			continue
		}
		if err := u.copyPodVolumes(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// importsInto returns the replacements whose PVCs a workload mounts.
func (u *up) importsInto(live *object) []fill {
	return filter(u.fills, func(f fill) bool { return f.replaces && u.conflicts(f, templateOf(live).Spec) })
}

// blocksImport reports whether a workload must be deleted first: even a stopped pod keeps its PVCs mounted.
func (u *up) blocksImport(live *object) bool { return len(u.importsInto(live)) > 0 }

// runningWorkloads returns the workloads with a pod that has neither finished nor been stopped.
func (t *target) runningWorkloads(ctx context.Context, workloads []*object) (running []*object, _ error) {
	for _, live := range workloads {
		pods, err := t.activePods(ctx, live)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return !dockercompat.IsStopped(pod) }) {
			running = append(running, live)
		}
	}
	return running, nil
}

// resumeAfterFill starts a workload as it was before the command, even after an interrupt.
func (u *up) resumeAfterFill(ctx context.Context, before *object) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resumeTimeout)
	defer cancel()
	name := before.GetName()
	live, err := u.objects(before.GetKind()).Get(ctx, name, metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("start service %q again: %w", name, err)
	}
	wasDeleted := err != nil || live.GetDeletionTimestamp() != nil
	dataChanged := len(u.volumeCopies[name]) > 0 || slices.ContainsFunc(u.importsInto(before), fill.isImported)
	if wasDeleted && (dataChanged || before.GetKind() == kindJob) {
		u.warn(`service %q cannot resume as it was, and stays stopped until the next "troupe compose up"`, name)
		return nil
	}
	u.report("%s: starting again on its previous data", name)
	if wasDeleted {
		return u.apply(ctx, manifestOf(before))
	}
	return u.startInPlace(ctx, before)
}

// manifestOf returns a workload without the status and the metadata that the server maintains.
func manifestOf(live *object) *object {
	manifest := &object{Object: map[string]any{"spec": live.Object["spec"]}}
	manifest.SetGroupVersionKind(live.GroupVersionKind())
	manifest.SetName(live.GetName())
	manifest.SetLabels(live.GetLabels())
	manifest.SetAnnotations(live.GetAnnotations())
	return manifest
}
