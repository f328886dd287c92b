package compose

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apitypes "k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/sdk"
)

// An image's VOLUME that the file does not list is deleted with its pod, whereas Docker Compose would pass it on to
// the next container. Only the nodes have the images, so the paths come from:
//
//   - the Events of a new container, which expire after an hour;
//   - the mount table of a running container, if its image has "cat" and the user can exec;
//   - failing that, the record that an earlier "up" made of the Events.

const (
	// eventTimeout bounds the wait for the Events of new pods, which can arrive after their status.
	eventTimeout = 10 * time.Second
	// newPodAge is the age up to which a pod's Events cannot have expired.
	newPodAge = 10 * time.Minute

	// The limits of a command that inspects a container.
	execTimeout   = 30 * time.Second
	maxExecOutput = 1 << 20
)

// warnOfImageVolumes names and records the unlisted VOLUMEs of new pods.
func (u *up) warnOfImageVolumes(ctx context.Context) {
	var paths map[string]sets.Set[string]
	err := poll(ctx, eventTimeout, func(ctx context.Context) (bool, error) {
		pods, err := u.kube.CoreV1().Pods(u.namespace).List(ctx, metav1.ListOptions{LabelSelector: u.selector.String()})
		if err != nil {
			return false, err
		}
		events, err := u.kube.CoreV1().Events(u.namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return false, err
		}
		var complete bool
		paths, complete = unmountedVolumes(pods.Items, events.Items)
		return complete, nil
	})
	if err != nil && ctx.Err() == nil {
		u.warn("cannot read the pods' Events (%v): check that the file lists each VOLUME of its images, or its data is deleted with the pod", err)
	}
	for _, s := range u.plan.Services {
		unlisted := paths[s.Workload.GetName()]
		for _, at := range sets.List(unlisted) {
			u.warn(`service %q loses the data in its image's VOLUME %q when its pod is replaced: before it stores any, add %q to its volumes`, s.Name, at, "- "+at)
		}
		if err := u.recordImageVolumes(ctx, s.Workload, unlisted); err != nil {
			u.warn("service %q: cannot record its image's VOLUMEs: %v", s.Name, err)
		}
	}
}

// unmountedVolumes returns the reported paths by workload, and whether all new pods have reported theirs.
func unmountedVolumes(pods []corev1.Pod, events []corev1.Event) (paths map[string]sets.Set[string], complete bool) {
	paths, complete = map[string]sets.Set[string]{}, true
	for _, p := range pods {
		if p.DeletionTimestamp != nil || !podMeets(&p, started) {
			continue
		}
		reported := time.Since(p.CreationTimestamp.Time) > newPodAge
		for _, e := range events {
			switch {
			case e.InvolvedObject.UID != p.UID:
			case e.Reason == "Created": // it follows the others
				reported = true
			case e.Reason == dockercompat.UnmountedVolumeReason:
				paths[serviceOf(&p)] = sets.New(strings.TrimPrefix(e.Message, dockercompat.UnmountedVolumePrefix)).Union(paths[serviceOf(&p)])
			}
		}
		complete = complete && reported
	}
	return paths, complete
}

// recordImageVolumes sets a Deployment's [imageVolumesAnnotation].
func (t *target) recordImageVolumes(ctx context.Context, workload *object, paths sets.Set[string]) error {
	if len(paths) == 0 {
		return nil
	}
	record, err := json.Marshal(map[string][]string{templateOf(workload).Spec.Containers[0].Image: sets.List(paths)})
	if err != nil {
		return err
	}
	return t.patch(ctx, workload, fmt.Sprintf(`{"metadata": {"annotations": {%q: %q}}}`, imageVolumesAnnotation, record))
}

// recordedImageVolumes returns the paths in a Deployment's [imageVolumesAnnotation] that apply to c.
func recordedImageVolumes(workload *object, c corev1.Container) []string {
	var byImage map[string][]string
	_ = json.Unmarshal([]byte(workload.GetAnnotations()[imageVolumesAnnotation]), &byImage) // most have no record
	return filter(byImage[c.Image], func(at string) bool { return !slices.Contains(mountPaths(c), at) })
}

func mountPaths(c corev1.Container) (paths []string) {
	for _, m := range c.VolumeMounts {
		paths = append(paths, path.Join("/", m.MountPath))
	}
	return paths
}

// imageVolume is an unlisted VOLUME in one pod.
type imageVolume struct {
	pod       *corev1.Pod
	container corev1.Container
	path      string
}

// imageVolumesOf returns the unlisted VOLUMEs of a Deployment's pods that have started and are not being deleted.
func (t *target) imageVolumesOf(ctx context.Context, workload *object) (volumes []imageVolume, _ error) {
	pods, err := t.kube.CoreV1().Pods(t.namespace).List(ctx, t.selectorOf(workload))
	if err != nil {
		return nil, err
	}
	events, err := t.kube.CoreV1().Events(t.namespace).List(ctx, metav1.ListOptions{})
	if ignoreForbidden(err) != nil {
		return nil, err
	}
	for _, p := range pods.Items {
		i := slices.IndexFunc(p.Spec.Containers, func(c corev1.Container) bool { return dockercompat.KeepsVolumes(p.Annotations, c.Name) })
		isLive := p.DeletionTimestamp == nil && !api.Ended(p.Status.Phase)
		if i < 0 || !isLive || !podMeets(&p, started) {
			continue
		}
		container := p.Spec.Containers[i]
		reported, _ := unmountedVolumes([]corev1.Pod{p}, events.Items)
		paths := reported[serviceOf(&p)].Clone()
		switch table, err := t.outputOf(ctx, &p, container, "cat", "/proc/self/mountinfo"); {
		case err == nil:
			paths.Insert(mountedImageVolumes(table, p.UID)...)
		case errors.Is(err, sdk.ErrOutcomeUnknown), errors.Is(err, context.DeadlineExceeded):
			return nil, err
		default:
			paths.Insert(recordedImageVolumes(workload, container)...)
		}
		for _, at := range sets.List(paths) {
			volumes = append(volumes, imageVolume{&p, container, at})
		}
	}
	return volumes, nil
}

// mountedImageVolumes returns the mount points in a container's /proc/self/mountinfo whose source is the
// directory in which the node keeps the pod's VOLUMEs.
func mountedImageVolumes(table string, pod apitypes.UID) (paths []string) {
	const source, mountPoint = 3, 4 // the indexes of the fields
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	for line := range strings.Lines(table) {
		fields := strings.Split(line, " ")
		if len(fields) > mountPoint && strings.Contains(fields[source], "/"+string(pod)+"/kept-volumes/") {
			paths = append(paths, unescape.Replace(fields[mountPoint]))
		}
	}
	return paths
}

// isEmpty reports whether v is known to hold only directories and other mounts.
func (t *target) isEmpty(ctx context.Context, v imageVolume) bool {
	find := []string{"find", v.path + "/"} // the slash follows a symbolic link
	for _, at := range mountPaths(v.container) {
		find = append(find, "-path", at, "-prune", "-o")
	}
	files, err := t.outputOf(ctx, v.pod, v.container, append(find, "!", "-type", "d", "-print")...)
	return err == nil && files == ""
}

// outputOf runs a command in a container, and returns up to maxExecOutput bytes of its output.
func (t *target) outputOf(ctx context.Context, p *corev1.Pod, c corev1.Container, command ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, execTimeout)
	defer cancel()
	var out truncatedOutput
	err := t.client.Exec(ctx, p.Namespace, p.Name, sdk.ExecOptions{Container: c.Name, Command: command, Stdout: &out})
	return string(out), err
}

type truncatedOutput []byte

// Write implements [io.Writer].
func (o *truncatedOutput) Write(data []byte) (int, error) {
	*o = append(*o, data[:min(len(data), maxExecOutput-len(*o))]...)
	return len(data), nil
}
