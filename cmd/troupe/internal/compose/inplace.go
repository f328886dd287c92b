package compose

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apitypes "k8s.io/apimachinery/pkg/types"
	watchtools "k8s.io/client-go/tools/watch"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/sdk"
)

// This file stops and starts containers without replacing their pods.

// stopInPlace stops the containers of a workload, and waits until they have exited.
func (t *target) stopInPlace(ctx context.Context, workload *object) error {
	pods, err := t.activePods(ctx, workload)
	if err != nil {
		return err
	}
	return concurrently(pods, func(pod *corev1.Pod) error { return t.stopPod(ctx, pod) })
}

// startInPlace starts the stopped containers of a workload, and waits until they have started.
func (t *target) startInPlace(ctx context.Context, workload *object) error {
	pods, err := t.activePods(ctx, workload)
	if err != nil {
		return err
	}
	return concurrently(filter(pods, dockercompat.IsStopped), func(pod *corev1.Pod) error { return t.startStoppedPod(ctx, pod) })
}

// startIfUnchanged starts the stopped containers of a workload that was just applied, unless that replaces them.
func (u *up) startIfUnchanged(ctx context.Context, workload *object) error {
	before := u.existing[keyOf(workload)]
	if before == nil {
		return nil
	}
	live, err := u.objects(workload.GetKind()).Get(ctx, workload.GetName(), metav1.GetOptions{})
	if err != nil || !equality.Semantic.DeepEqual(templateOf(before), templateOf(live)) {
		return err
	}
	return u.startInPlace(ctx, workload)
}

func (t *target) stopPod(ctx context.Context, pod *corev1.Pod) error {
	// A server that does not know the annotation accepts any value, and nothing would stop.
	if t.annotatePod(ctx, pod, dockercompat.StoppedAnnotation, new("invalid"), metav1.DryRunAll) == nil {
		return errors.New(`the cluster does not support stopping pods in place: upgrade it with "troupe upgrade"`)
	}
	if err := t.keepFiles(ctx, pod); err != nil {
		return err
	}
	if err := t.annotatePod(ctx, pod, dockercompat.StoppedAnnotation, new("true")); err != nil {
		return err
	}
	defer output.Await(t.ErrOut, "pod %s to stop", pod.Name)()
	return withWhyAdvice(pod, poll(ctx, t.waitTimeout, func(ctx context.Context) (bool, error) {
		live, err := t.kube.CoreV1().Pods(t.namespace).Get(ctx, pod.Name, metav1.GetOptions{})
		if err != nil {
			return apierrors.IsNotFound(err), err
		}
		runsNothing := live.Spec.NodeName == "" || api.Ended(live.Status.Phase)
		return runsNothing || isStopped(live), nil
	}))
}

// startStoppedPod undoes stopPod, and also starts a container that has finished.
func (t *target) startStoppedPod(ctx context.Context, pod *corev1.Pod) error {
	live, err := t.kube.CoreV1().Pods(t.namespace).Get(ctx, pod.Name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if isStopped(live) && containerStatusOf(live).ContainerID != "" {
		return t.restartPod(ctx, live) // a requested restart is not counted as a crash
	}
	return t.annotatePod(ctx, pod, dockercompat.StoppedAnnotation, nil)
}

// restartPod starts the next run of a running or stopped container, and waits for it.
func (t *target) restartPod(ctx context.Context, pod *corev1.Pod) error {
	ctx, cancel := watchtools.ContextWithOptionalTimeout(ctx, t.waitTimeout)
	defer cancel()
	if err := t.keepFiles(ctx, pod); err != nil {
		return err
	}
	restart, err := t.client.RestartPod(ctx, t.namespace, pod.Name, sdk.RestartOptions{UID: pod.UID})
	if err != nil {
		return err
	}
	if dockercompat.StopRequested(pod.Annotations) {
		if err := t.annotatePod(ctx, pod, dockercompat.StoppedAnnotation, nil); err != nil {
			return err
		}
	}
	defer output.Await(t.ErrOut, "pod %s to start again", pod.Name)()
	_, err = restart.Wait(ctx)
	return withWhyAdvice(pod, err)
}

// keepFiles makes a pod that an earlier version has created keep its files from now on.
func (t *target) keepFiles(ctx context.Context, pod *corev1.Pod) error {
	if dockercompat.KeepsFiles(pod.Annotations, containerNameOf(pod)) {
		return nil
	}
	return t.annotatePod(ctx, pod, dockercompat.KeepFilesAnnotation, new(containerNameOf(pod)))
}

// annotatePod sets an annotation, or removes it if value is nil.
func (t *target) annotatePod(ctx context.Context, pod *corev1.Pod, name string, value *string, dryRun ...string) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]*string{name: value}}})
	if err != nil {
		return err
	}
	_, err = t.kube.CoreV1().Pods(t.namespace).Patch(ctx, pod.Name, apitypes.MergePatchType, patch, metav1.PatchOptions{DryRun: dryRun})
	return err
}

func withWhyAdvice(pod *corev1.Pod, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf(`%w: "troupe -n %s why pod/%s" shows its state`, err, pod.Namespace, pod.Name)
}
