package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages/volumedata"
	"github.com/troupe-sh/troupe/sdk"
)

// An image's VOLUME without a PVC is stored with the pod. This file finds such data, and copies it into a PVC. The
// pod has the only valid data until it is replaced, so each attempt makes a new copy.

// copiedFromAnnotation of a PVC is the UID of the pod whose VOLUME may replace the PVC's data.
const copiedFromAnnotation = "compose.troupe.sh/copied-from"

const (
	// podVolumesTimeout allows for counting millions of files.
	podVolumesTimeout = 5 * time.Minute
	mountTableTimeout = 30 * time.Second
	// resumeTimeout bounds the start of a service after a failed copy.
	resumeTimeout = 30 * time.Second
)

// podVolume is a VOLUME that is stored with a pod.
type podVolume struct {
	sdk.PodVolume
	content *volumedata.KeptVolume
}

// volumeCopy is a planned copy into a PVC.
type volumeCopy struct {
	from podVolume
	to   *object
	done bool
}

// podVolumesOf returns the VOLUMEs of a Deployment's pods that have started and are not being deleted.
func (u *up) podVolumesOf(ctx context.Context, live *object) (volumes []podVolume, _ error) {
	ctx, cancel := context.WithTimeout(ctx, podVolumesTimeout)
	defer cancel()
	pods, err := u.kube.CoreV1().Pods(u.namespace).List(ctx, u.selectorOf(live))
	if err != nil {
		return nil, err
	}
	container := live.GetName()
	for _, pod := range pods.Items {
		isLive := pod.DeletionTimestamp == nil && !api.Ended(pod.Status.Phase)
		wasCreated := slices.ContainsFunc(pod.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool {
			return c.ContainerID != "" || c.LastTerminationState.Terminated != nil
		})
		if !isLive || !wasCreated || !dockercompat.KeepsVolumes(pod.Annotations, container) {
			continue
		}
		kept, err := u.client.PodVolumes(ctx, &pod, container)
		if err != nil && (ctx.Err() != nil || u.mayHavePodVolumes(ctx, &pod)) {
			return nil, err
		}
		for _, content := range kept {
			volumes = append(volumes, podVolume{sdk.PodVolume{Pod: &pod, Container: container, Path: content.Path}, content})
		}
	}
	return volumes, nil
}

// mayHavePodVolumes is for a node that is unreachable or too old to list a pod's VOLUMEs. That must not block the
// updates of services without any.
func (u *up) mayHavePodVolumes(ctx context.Context, pod *corev1.Pod) bool {
	for name, image := range u.images {
		if convert.Name(name) == serviceOf(pod) && len(convert.UnmountedVolumes(pod.Spec.Containers[0], image.volumes)) > 0 {
			return true
		}
	}
	ctx, cancel := context.WithTimeout(ctx, mountTableTimeout)
	defer cancel()
	var table strings.Builder
	read := sdk.ExecOptions{Container: serviceOf(pod), Command: []string{"cat", "/proc/self/mountinfo"}, Stdout: &table}
	err := u.client.Exec(ctx, pod.Namespace, pod.Name, read)
	return err == nil && strings.Contains(table.String(), "/"+string(pod.UID)+"/kept-volumes/")
}

// copyPodVolumes stops a service and makes its remaining copies. After a failure, the old container runs again.
func (u *up) copyPodVolumes(ctx context.Context, s convert.Service) error {
	copies := filter(u.volumeCopies[s.Workload.GetName()], func(c *volumeCopy) bool { return !c.done })
	if len(copies) == 0 {
		return nil
	}
	pod, err := u.kube.CoreV1().Pods(u.namespace).Get(ctx, copies[0].from.Pod.Name, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("service %q: %w: run the command again", s.Name, err)
	}
	live := u.existing[keyOf(s.Workload)]
	err = u.stopInPlace(ctx, live)
	for _, c := range copies {
		if err == nil {
			err = u.copyPodVolume(ctx, s, c)
		}
	}
	if err == nil {
		return nil
	}
	err = fmt.Errorf("service %q was not updated, and its pod keeps its data: %w\nrun the command again to repeat the copy", s.Name, err)
	if dockercompat.IsStopped(pod) { // before this command
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resumeTimeout)
	defer cancel()
	return errors.Join(err, u.startInPlace(ctx, live))
}

func (u *up) copyPodVolume(ctx context.Context, s convert.Service, c *volumeCopy) error {
	claim := c.to.GetName()
	u.report("%s: copying its image's VOLUME %s into %s", s.Name, c.from.Path, keyOf(c.to))
	if err := u.patch(ctx, c.to, fmt.Sprintf(`{"metadata": {"annotations": {%q: %q}}}`, copiedFromAnnotation, c.from.Pod.UID)); err != nil {
		return err
	}
	node := u.nodeOfCopy(ctx, c)
	defer output.Await(u.ErrOut, "the copy into PVC %s", claim)()
	resumed := u.existing[keyOf(c.to)] != nil
	if resumed { // an interrupted copy can still hold the volume
		err := poll(ctx, 2*persistent.UploadTimeout, func(ctx context.Context) (bool, error) {
			_, err := u.client.ImportVolume(ctx, u.namespace, claim, nil, sdk.ImportOptions{Node: node, Replace: true, DryRun: true})
			return err == nil, err
		})
		if err != nil {
			return err
		}
	}
	result, err := u.client.CopyPodVolume(ctx, c.from.PodVolume, claim, sdk.ImportOptions{Node: node, Replace: resumed})
	c.done = err == nil
	for _, warning := range result.GetWarnings() {
		u.warn("%s: %s", keyOf(c.to), warning)
	}
	return err
}

// nodeOfCopy returns the node of the service's host paths or other volumes, or else the node that has the data.
func (u *up) nodeOfCopy(ctx context.Context, c *volumeCopy) string {
	return cmp.Or(u.nodeFor(ctx, fill{claim: c.to}), c.from.Pod.Spec.NodeName)
}
