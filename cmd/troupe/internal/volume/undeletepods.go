package volume

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/sdk"
)

// withoutStandalonePods calls undelete while no pod without a controller has a volume whose data the steps replace. The
// cluster does not delete such a pod, because nothing would create it again.
func (v *volumes) withoutStandalonePods(ctx context.Context, steps []undeleteStep, undelete func() error) (err error) {
	standalone, err := v.standalonePods(ctx, steps)
	if err != nil {
		return err
	}
	if len(standalone) == 0 {
		return undelete()
	}
	// Only this process has the pods' specs meanwhile, so the first interrupt must not end it.
	interrupted, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(interrupted, stop)
	ctx = context.WithoutCancel(ctx)
	pods := sdk.For[*corev1.Pod](v.client).Namespace(v.namespace)
	for _, p := range standalone {
		if _, err := pods.Create(ctx, successorOf(p), metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}); !apierrors.IsAlreadyExists(err) && err != nil {
			return fmt.Errorf("pod %s could not be re-created (%w): delete it, and repeat the command", p.Name, err)
		}
	}
	for _, p := range standalone {
		if err := v.deletePod(ctx, p); err != nil {
			return err
		}
		defer func() {
			if _, createErr := pods.Create(ctx, successorOf(p), metav1.CreateOptions{}); createErr != nil {
				err = errors.Join(err, fmt.Errorf("re-create pod %s: %w", p.Name, createErr))
				return
			}
			fmt.Fprintf(v.Out, "pod/%s re-created\n", p.Name)
		}()
	}
	return undelete()
}

// standalonePods returns the pods without a controller that must stop for the steps.
func (v *volumes) standalonePods(ctx context.Context, steps []undeleteStep) (standalone []*corev1.Pod, _ error) {
	steps = slices.DeleteFunc(slices.Clone(steps), func(s undeleteStep) bool { return s.data == nil })
	if len(steps) == 0 {
		return nil, nil
	}
	pods, err := v.podsByPVC(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range steps {
		for _, p := range pods[v.namespace+"/"+s.claim] {
			switch {
			case metav1.GetControllerOf(p) != nil, p.Spec.NodeName == "", p.DeletionTimestamp != nil, slices.Contains(standalone, p):
			case p.Spec.RestartPolicy == corev1.RestartPolicyNever:
				return nil, fmt.Errorf("pod %s uses PVC %s, and must not run twice: wait for it or delete it, and repeat the command", p.Name, s.claim)
			default:
				standalone = append(standalone, p)
			}
		}
	}
	return standalone, nil
}

// deletePod deletes p, and waits until it is gone.
func (v *volumes) deletePod(ctx context.Context, p *corev1.Pod) error {
	pods := sdk.For[*corev1.Pod](v.client).Namespace(v.namespace)
	if err := pods.Delete(ctx, p.Name, *metav1.NewPreconditionDeleteOptions(string(p.UID))); err != nil {
		return err
	}
	defer output.Await(v.ErrOut, "pod %s to terminate", p.Name)()
	return wait.PollUntilContextCancel(ctx, pollInterval, true, func(ctx context.Context) (bool, error) {
		live, err := pods.Get(ctx, p.Name, metav1.GetOptions{}) // other errors are retried, as during an election
		return apierrors.IsNotFound(err) || err == nil && live.UID != p.UID, nil
	})
}

// successorOf returns a new pod like p, which the scheduler places on the node of its volumes.
func successorOf(p *corev1.Pod) *corev1.Pod {
	next := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name, Labels: p.Labels, Annotations: p.Annotations, OwnerReferences: p.OwnerReferences},
		Spec:       *p.Spec.DeepCopy(),
	}
	next.Spec.NodeName, next.Spec.EphemeralContainers = "", nil
	return next
}
