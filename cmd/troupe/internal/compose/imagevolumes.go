package compose

import (
	"context"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

const (
	// eventTimeout bounds the wait for the Events of new pods, which can arrive after their status.
	eventTimeout = 10 * time.Second
	// newPodAge is the age up to which a pod's Events cannot have expired.
	newPodAge = 10 * time.Minute
)

// warnOfImageVolumes names the VOLUMEs that the file does not list. Docker Compose would pass their data on to the
// next container. Only the nodes have the images, and report the paths as Events.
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
		for _, path := range sets.List(paths[s.Workload.GetName()]) {
			u.warn(`service %q loses the data in its image's VOLUME %q at each update or move: before it stores any, add %q to its volumes`, s.Name, path, "- "+path)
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
