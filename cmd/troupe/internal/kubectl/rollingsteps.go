package kubectl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/sdk"
)

// The steps of "troupe rolling-update". A controller here is a ReplicationController: old is being
// replaced by next. Annotations on both record the progress, so that an interrupted command can resume.

// roll alternately scales nextName up and oldName down, until nextName has all desired replicas.
func (u *rollingUpdate) roll(ctx context.Context, oldName, nextName string) error {
	old, next, err := u.getControllers(ctx, oldName, nextName)
	if err != nil {
		return err
	}
	wanted, err := strconv.ParseInt(next.Annotations[desiredReplicasAnnotation], 10, 32)
	if err != nil {
		return fmt.Errorf("replicationcontroller %s has no valid desired replica count: its annotation %s is %q", nextName, desiredReplicasAnnotation, next.Annotations[desiredReplicasAnnotation])
	}
	desired := int32(wanted)
	if old.Annotations[originalReplicasAnnotation] == "" {
		if err := u.annotate(ctx, oldName, map[string]string{originalReplicasAnnotation: strconv.Itoa(int(*old.Spec.Replicas))}); err != nil {
			return err
		}
	}
	fmt.Fprintf(u.out, "Scaling up %s from %d to %d, scaling down %s from %d to 0 (keep %d pods available, don't exceed %d pods)\n",
		nextName, *next.Spec.Replicas, desired, oldName, *old.Spec.Replicas, desired, desired+1)
	deadline := time.Now().Add(u.timeout)
	var stopWaiting func() // nil while the update makes progress
	progressed := func() {
		if stopWaiting != nil {
			stopWaiting()
		}
		stopWaiting = nil
	}
	defer progressed()
	for *next.Spec.Replicas != desired || *old.Spec.Replicas != 0 {
		moved := false
		if n := scaleUpTarget(*old.Spec.Replicas, *next.Spec.Replicas, desired); n != *next.Spec.Replicas {
			moved = true
			progressed()
			if err := u.scale(ctx, nextName, *next.Spec.Replicas, n); err != nil {
				return err
			}
			stop := output.Await(u.errOut, "the --update-period of %s to pass", u.period)
			err := pause(ctx, u.period)
			stop()
			if err != nil {
				return err
			}
		}
		if old, next, err = u.getControllers(ctx, oldName, nextName); err != nil {
			return err
		}
		if n := scaleDownTarget(*old.Spec.Replicas, *next.Spec.Replicas, next.Status.AvailableReplicas, desired); n != *old.Spec.Replicas {
			moved = true
			progressed()
			if err := u.scale(ctx, oldName, *old.Spec.Replicas, n); err != nil {
				return err
			}
		}
		switch {
		case moved:
			deadline = time.Now().Add(u.timeout)
		case time.Now().After(deadline):
			return fmt.Errorf("the update of %s to %s made no progress for %s, and %d of %d pods are available: check the pods, then run the same command to resume, or use --rollback",
				oldName, nextName, u.timeout, next.Status.AvailableReplicas, *next.Spec.Replicas)
		default:
			if stopWaiting == nil {
				stopWaiting = output.Await(u.errOut, "a new pod of %s to be available", nextName)
			}
			if err := pause(ctx, u.interval); err != nil {
				return err
			}
		}
		if old, next, err = u.getControllers(ctx, oldName, nextName); err != nil {
			return err
		}
	}
	return u.waitFor(ctx, fmt.Sprintf("the pods of %s", nextName), func() (bool, error) {
		next, err := u.controllers.Get(ctx, nextName, metav1.GetOptions{})
		return err == nil && next.Status.AvailableReplicas >= desired, err
	})
}

// scaleUpTarget returns the new controller's next replica count, with a surge of one pod.
func scaleUpTarget(old, next, desired int32) int32 {
	if old == 0 || next > desired {
		return desired
	}
	allowed := desired + 1 - old // together, the controllers may have one pod more than desired
	return max(next, min(desired, allowed))
}

// scaleDownTarget returns the replicas that the old controller needs to keep desired pods available.
func scaleDownTarget(old, next, available, desired int32) int32 {
	if next >= desired && available >= desired {
		return 0
	}
	return max(0, min(old, desired-available))
}

func (u *rollingUpdate) getControllers(ctx context.Context, oldName, nextName string) (old, next *corev1.ReplicationController, err error) {
	if old, err = u.controllers.Get(ctx, oldName, metav1.GetOptions{}); err != nil {
		return nil, nil, err
	}
	next, err = u.controllers.Get(ctx, nextName, metav1.GetOptions{})
	return old, next, err
}

// scale sets a controller's replicas and waits until its status matches.
func (u *rollingUpdate) scale(ctx context.Context, name string, current, target int32) error {
	direction := "up"
	if target < current {
		direction = "down"
	}
	fmt.Fprintf(u.out, "Scaling %s %s to %d\n", name, direction, target)
	scaled, err := u.controllers.Modify(ctx, name, func(rc *corev1.ReplicationController) error {
		rc.Spec.Replicas = &target
		return nil
	})
	if err != nil {
		return err
	}
	return u.waitFor(ctx, fmt.Sprintf("replicationcontroller %s to have %d pods", name, target), func() (bool, error) {
		rc, err := u.controllers.Get(ctx, name, metav1.GetOptions{})
		return err == nil && rc.Status.ObservedGeneration >= scaled.Generation && rc.Status.Replicas == target, err
	})
}

// finish deletes the old controller, which has no pods any more.
func (u *rollingUpdate) finish(ctx context.Context, oldName, nextName string) error {
	if err := u.clearAnnotations(ctx, nextName); err != nil {
		return err
	}
	fmt.Fprintf(u.out, "Update succeeded. Deleting %s\n", oldName)
	if err := u.controllers.Delete(ctx, oldName, metav1.DeleteOptions{}); err != nil {
		return err
	}
	fmt.Fprintf(u.out, "replicationcontroller/%s rolling updated\n", nextName)
	return nil
}

// beginRename stores the new spec in an annotation of the old controller, then calls rename. An
// interrupted command can then resume even if the new controller is already deleted.
func (u *rollingUpdate) beginRename(ctx context.Context, oldName, nextName string) error {
	next, err := u.controllers.Get(ctx, nextName, metav1.GetOptions{})
	if err != nil {
		return err
	}
	spec, err := json.Marshal(next.Spec)
	if err != nil {
		return fmt.Errorf("record the new spec of %s: %w", oldName, err)
	}
	if err := u.annotate(ctx, oldName, map[string]string{pendingSpecAnnotation: string(spec), nextControllerAnnotation: nextName}); err != nil {
		return err
	}
	old, err := u.controllers.Get(ctx, oldName, metav1.GetOptions{})
	if err != nil {
		return err
	}
	return u.rename(ctx, old)
}

// rename deletes the new controller, orphaning its pods, and gives its spec to the old controller, which
// adopts them.
func (u *rollingUpdate) rename(ctx context.Context, old *corev1.ReplicationController) error {
	var spec corev1.ReplicationControllerSpec
	if err := json.Unmarshal([]byte(old.Annotations[pendingSpecAnnotation]), &spec); err != nil {
		return fmt.Errorf("the annotation %s of replicationcontroller %s: %w", pendingSpecAnnotation, old.Name, err)
	}
	if spec.Template == nil || !slices.ContainsFunc(spec.Template.Spec.Containers, func(c corev1.Container) bool { return c.Image == u.image }) {
		return fmt.Errorf("an update of %s to another image is complete except for the rename: run that update's command again, then this one", old.Name)
	}
	next := old.Annotations[nextControllerAnnotation]
	fmt.Fprintf(u.out, "Update succeeded. Renaming %s to %s\n", next, old.Name)
	err := u.controllers.Delete(ctx, next, metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationOrphan)})
	if err != nil && !errors.Is(err, sdk.ErrNotFound) {
		return err
	}
	if err := u.waitFor(ctx, fmt.Sprintf("replicationcontroller %s to orphan its pods", next), func() (bool, error) {
		_, err := u.controllers.Get(ctx, next, metav1.GetOptions{})
		if errors.Is(err, sdk.ErrNotFound) {
			return true, nil
		}
		return false, err
	}); err != nil {
		return err
	}
	if _, err := u.controllers.Modify(ctx, old.Name, func(rc *corev1.ReplicationController) error {
		rc.Spec = spec
		deleteUpdateAnnotations(rc)
		return nil
	}); err != nil {
		return err
	}
	fmt.Fprintf(u.out, "replicationcontroller/%s rolling updated\n", old.Name)
	return nil
}

func deleteUpdateAnnotations(rc *corev1.ReplicationController) {
	for _, a := range []string{sourceIDAnnotation, desiredReplicasAnnotation, originalReplicasAnnotation, nextControllerAnnotation, pendingSpecAnnotation} {
		delete(rc.Annotations, a)
	}
}

func (u *rollingUpdate) clearAnnotations(ctx context.Context, name string) error {
	_, err := u.controllers.Modify(ctx, name, func(rc *corev1.ReplicationController) error {
		deleteUpdateAnnotations(rc)
		return nil
	})
	return err
}

func (u *rollingUpdate) annotate(ctx context.Context, name string, annotations map[string]string) error {
	_, err := u.controllers.Modify(ctx, name, func(rc *corev1.ReplicationController) error {
		rc.Annotations = labels.Merge(rc.Annotations, annotations)
		return nil
	})
	return err
}

// waitFor polls a condition until u.timeout. what describes the condition in the error.
func (u *rollingUpdate) waitFor(ctx context.Context, what string, condition func() (bool, error)) error {
	defer output.Await(u.errOut, "%s", what)()
	for deadline := time.Now().Add(u.timeout); ; {
		if met, err := condition(); met || err != nil {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("timed out after %s waiting for %s: run the same command to resume, or use --rollback", u.timeout, what)
		}
		if err := pause(ctx, u.interval); err != nil {
			return err
		}
	}
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
