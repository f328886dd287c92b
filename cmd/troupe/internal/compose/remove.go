package compose

import (
	"context"
	"errors"
	"fmt"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

// checkRemovable tries the deletions in a dry run.
func (t *target) checkRemovable(ctx context.Context, objects ...*object) error {
	var errs []error
	// Without a policy, the server warns that a Job's pods would stay.
	deletion := metav1.DeleteOptions{DryRun: dryRun, PropagationPolicy: new(metav1.DeletePropagationBackground)}
	for _, o := range objects {
		if err := t.objects(o.GetKind()).Delete(ctx, o.GetName(), deletion); !apierrors.IsNotFound(err) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// removeAll stops the workloads among objects, each before its dependencies, and then deletes the rest.
// graceSeconds, if set, limits the pods' grace periods.
func (t *target) removeAll(ctx context.Context, objects []*object, graceSeconds *int64) error {
	workloads, rest := partition(objects, kindDeployment, kindJob)
	for _, stage := range stopOrder(workloads) {
		if err := concurrently(stage, func(o *object) error { return t.remove(ctx, o, graceSeconds) }); err != nil {
			return err
		}
	}
	for _, o := range rest {
		if err := t.remove(ctx, o, nil); err != nil {
			return err
		}
	}
	return nil
}

// stopOrder groups workloads so that none depends on one in its own or an earlier group.
func stopOrder(workloads []*object) (stages [][]*object) {
	for len(workloads) > 0 {
		needed := sets.New[string]()
		for _, o := range workloads {
			needed.Insert(strings.Split(o.GetAnnotations()[dependsOnAnnotation], ",")...)
		}
		stage := filter(workloads, func(o *object) bool { return !needed.Has(o.GetName()) })
		if len(stage) == 0 { // workloads from different versions of the file can form a cycle
			return append(stages, workloads)
		}
		stages = append(stages, stage)
		workloads = filter(workloads, func(o *object) bool { return needed.Has(o.GetName()) })
	}
	return stages
}

// remove deletes o, but never a later object of the same name, and waits until it and its pods are gone.
func (t *target) remove(ctx context.Context, o *object, graceSeconds *int64) error {
	objects := t.objects(o.GetKind())
	deletion := metav1.NewPreconditionDeleteOptions(string(o.GetUID()))
	if kind := o.GetKind(); kind == kindDeployment || kind == kindJob {
		t.report("%s: stopping", o.GetName())
		// The workload stays until its pods are gone, so a repeated command still waits for them.
		deletion.PropagationPolicy = new(metav1.DeletePropagationForeground)
	}
	if err := objects.Delete(ctx, o.GetName(), *deletion); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete %s: %w", keyOf(o), err)
	}
	defer output.Await(t.ErrOut, "%s to be deleted", keyOf(o))()
	err := poll(ctx, t.waitTimeout, func(ctx context.Context) (bool, error) {
		live, err := objects.Get(ctx, o.GetName(), metav1.GetOptions{})
		if apierrors.IsNotFound(err) || err == nil && live.GetUID() != o.GetUID() {
			return true, nil
		}
		if err == nil && graceSeconds != nil {
			err = t.shortenGracePeriods(ctx, o, *graceSeconds)
		}
		return false, err
	})
	if err != nil {
		return withCause(fmt.Errorf("delete %s: %w", keyOf(o), err), t.why(ctx, o))
	}
	t.report("%s deleted", keyOf(o))
	return nil
}

func (t *target) shortenGracePeriods(ctx context.Context, workload *object, seconds int64) error {
	pods := t.kube.CoreV1().Pods(t.namespace)
	list, err := pods.List(ctx, t.selectorOf(workload))
	if err != nil {
		return err
	}
	for _, p := range list.Items {
		if grace := p.DeletionGracePeriodSeconds; grace != nil && *grace > seconds {
			err = errors.Join(err, pods.Delete(ctx, p.Name, *metav1.NewDeleteOptions(seconds)))
		}
	}
	return err
}
