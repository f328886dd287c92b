package compose

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/podimage"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// This file refuses the updates that would stop a running service for a pod that cannot run. A rolling update needs
// no check, because its old pods stay until the new ones are ready.

// checkReplacementsCanRun needs a plan that [up.completePlan] has completed.
func (u *up) checkReplacementsCanRun(ctx context.Context) error {
	replaced, err := u.replacedDeployments(ctx)
	if err != nil || len(replaced) == 0 {
		return err
	}
	available, err := u.readCapacity(ctx, replaced)
	if err != nil {
		return err
	}
	var errs []error
	for _, s := range u.plan.Services {
		old := u.runningPredecessor(s, available.leaving)
		if old == nil {
			continue
		}
		pod, err := u.podAfterStop(ctx, s.Workload)
		if err != nil {
			return fmt.Errorf("%s: %w", keyOf(s.Workload), err)
		}
		if pod == nil {
			continue
		}
		if err := u.checkDiskSpace(ctx, pod, old); err != nil {
			errs = append(errs, fmt.Errorf("service %q would stop for a pod that cannot run: %w", serviceOf(old), err))
			continue
		}
		if mayBeUnrelated := serviceOf(old) != s.Workload.GetName(); mayBeUnrelated {
			continue
		}
		if pod, err = u.admit(ctx, pod); err == nil {
			err = cmp.Or(available.checkQuotas(pod), available.checkNodes(pod))
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("service %q would stop for a pod that cannot run: %w", s.Name, err))
		}
	}
	return errors.Join(errs...)
}

// runningPredecessor returns a running pod that stops for s, or nil. A new service may be a removed one under
// another name.
func (u *up) runningPredecessor(s convert.Service, leaving []corev1.Pod) (renamed *corev1.Pod) {
	isNew := u.existing[keyOf(s.Workload)] == nil
	removed := indexByKey(u.obsolete)
	for _, p := range leaving {
		switch {
		case p.Status.Phase != corev1.PodRunning || p.DeletionTimestamp != nil:
		case serviceOf(&p) == s.Workload.GetName():
			return &p
		case isNew && removed[key{kindDeployment, serviceOf(&p)}] != nil:
			renamed = &p
		}
	}
	return renamed
}

const fullDiskAdvice = `free space on it, and repeat the command; "troupe why node/NAME" shows an administrator what fills it`

// checkDiskSpace fails if a full disk would keep pod from replacing old.
func (t *target) checkDiskSpace(ctx context.Context, pod, old *corev1.Pod) error {
	encoded, err := json.Marshal(pod)
	if err != nil {
		return err
	}
	response, err := t.postImageQuery(ctx, t.namespace, podimage.Request{
		CheckSpace: true, Pod: encoded, Container: pod.Spec.Containers[0].Name, Policy: corev1.PullNever, Replaces: old.Name,
	})
	switch {
	case apierrors.IsNotFound(err), isRefusal(err): // the query for the image has caused a warning
		return nil
	case err != nil:
		return fmt.Errorf("check the free disk space: %w", err)
	case response.NoSpace != "":
		return fmt.Errorf("%s: %s", response.NoSpace, fullDiskAdvice)
	}
	return nil
}

// replacedDeployments returns the names of the Deployments that would lose pods.
func (u *up) replacedDeployments(ctx context.Context) (sets.Set[string], error) {
	names := sets.New[string]()
	for _, live := range ofKind(u.owned, kindDeployment) {
		deletes, err := u.deletesPods(ctx, live)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", keyOf(live), err)
		}
		if deletes {
			names.Insert(live.GetName())
		}
	}
	return names, nil
}

// podAfterStop returns the pod that a workload would start after its old pods have stopped, or nil if there is none.
func (u *up) podAfterStop(ctx context.Context, desired *object) (*corev1.Pod, error) {
	spec := decode[appsv1.DeploymentSpec](desired, "spec")
	replicas := ptr.Deref(spec.Replicas, 1)
	if replicas == 0 {
		return nil, nil
	}
	if live := u.existing[keyOf(desired)]; live != nil && !mustRecreate(live, desired) {
		if spec.Strategy.Type != appsv1.RecreateDeploymentStrategyType {
			return nil, nil
		}
		updated, err := u.write(ctx, desired, dryRun) // adds the fields of other managers, such as tolerations
		if err != nil {
			return nil, err
		}
		spec.Template = *templateOf(updated)
		before := decode[appsv1.DeploymentSpec](live, "spec")
		onlyScalesDown := replicas < ptr.Deref(before.Replicas, 1) && equality.Semantic.DeepEqual(before.Template, spec.Template)
		if onlyScalesDown {
			return nil, nil
		}
	}
	pod := &corev1.Pod{ObjectMeta: spec.Template.ObjectMeta, Spec: spec.Template.Spec}
	pod.Namespace = u.namespace
	pod.GenerateName = desired.GetName() + "-"
	return pod, nil
}

// admit creates a pod in a dry run, which applies LimitRanges, RuntimeClasses and admission policies. It returns
// the pod unchanged if the dry run cannot tell.
func (t *target) admit(ctx context.Context, pod *corev1.Pod) (*corev1.Pod, error) {
	admitted, refusal := t.kube.CoreV1().Pods(t.namespace).Create(ctx, pod, metav1.CreateOptions{DryRun: dryRun})
	if !apierrors.IsForbidden(refusal) {
		return admitted, refusal
	}
	// The old pods still count against a quota. Kubernetes has no type for this error.
	if strings.Contains(refusal.Error(), "exceeded quota") {
		return pod, nil
	}
	createPods := &authorizationv1.ResourceAttributes{Namespace: t.namespace, Verb: "create", Resource: "pods"}
	review := &authorizationv1.SelfSubjectAccessReview{Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: createPods}}
	review, err := t.kube.AuthorizationV1().SelfSubjectAccessReviews().Create(ctx, review, metav1.CreateOptions{})
	if err != nil || !review.Status.Allowed {
		return pod, err
	}
	return nil, fmt.Errorf("%w: change the service to comply", refusal)
}

// readCapacity reads as much as the user is authorized to. replaced names the Deployments whose pods leave.
func (u *up) readCapacity(ctx context.Context, replaced sets.Set[string]) (*capacity, error) {
	c := &capacity{nodes: u.nodes, volumeNodes: map[string]string{}}
	active := metav1.ListOptions{FieldSelector: "status.phase!=Succeeded,status.phase!=Failed"}
	pods, err := u.kube.CoreV1().Pods(metav1.NamespaceAll).List(ctx, active)
	if apierrors.IsForbidden(err) {
		pods, err = u.kube.CoreV1().Pods(u.namespace).List(ctx, active)
	}
	if err != nil {
		return nil, err
	}
	for _, p := range pods.Items {
		switch {
		case u.hasProjectLabels(&p) && replaced.Has(serviceOf(&p)):
			c.leaving = append(c.leaving, p)
		case p.DeletionTimestamp == nil:
			c.staying = append(c.staying, p)
		case p.Namespace == u.namespace:
			c.leaving = append(c.leaving, p)
		}
	}
	volumes, err := u.client.Volumes(ctx, u.namespace)
	if err != nil { // a proxy may pass only the Kubernetes API, which is enough for the update
		u.warn("cannot check the nodes of the project's volumes: %v", err)
	}
	for _, v := range volumes {
		if v.Phase == string(corev1.VolumeBound) {
			c.volumeNodes[path.Base(v.Claim)] = v.Node
		}
	}
	for _, s := range u.plan.Services {
		for _, planned := range u.volumeCopies[s.Workload.GetName()] {
			c.volumeNodes[planned.to.GetName()] = u.nodeOfCopy(ctx, planned)
		}
	}
	quotas, err := u.kube.CoreV1().ResourceQuotas(u.namespace).List(ctx, metav1.ListOptions{})
	if err == nil {
		c.quotas = quotas.Items
	}
	return c, ignoreForbidden(err)
}
