// Package workload recognizes the pods that replace each other, and the volumes that they share.
package workload

import (
	"errors"
	"regexp"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ErrPredecessorStopping marks a mount that only waits for a terminating pod of the same workload. The error that
// wraps it names that pod.
var ErrPredecessorStopping = errors.New("this pod starts after it has stopped")

// Same reports whether two pods belong to the same Deployment or other controller.
func Same(a, b *corev1.Pod) bool {
	id := identify(a)
	return id != identity{} && id == identify(b)
}

// identity names a controller. It has no UID, because a re-created controller replaces the old one's pods.
type identity struct{ namespace, kind, name string }

// scheduledJobName matches a CronJob's name with the minute, counted from 1970, for which it has created a Job.
var scheduledJobName = regexp.MustCompile(`^(.+)-\d{8}$`)

// identify returns p's controller, or the Deployment or CronJob above it. The result is zero if p has no controller.
func identify(p *corev1.Pod) identity {
	owner := metav1.GetControllerOfNoCopy(p)
	if owner == nil {
		return identity{}
	}
	// A worker node cannot read ReplicaSets, but a Deployment names them after itself and the template's hash.
	deployment, hasHash := strings.CutSuffix(owner.Name, "-"+p.Labels[appsv1.DefaultDeploymentUniqueLabelKey])
	if owner.Kind == "ReplicaSet" && hasHash {
		return identity{p.Namespace, "Deployment", deployment}
	}
	if match := scheduledJobName.FindStringSubmatch(owner.Name); owner.Kind == "Job" && match != nil {
		return identity{p.Namespace, "CronJob", match[1]}
	}
	return identity{p.Namespace, owner.Kind, owner.Name}
}
