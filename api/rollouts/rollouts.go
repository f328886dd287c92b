// Package rollouts defines the annotations with which a Deployment, StatefulSet or DaemonSet
// opts in to automatic rollbacks and to restarts after configuration changes.
package rollouts

import (
	"encoding/json"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

const (
	// RollbackAnnotation, set to "true" on a workload, restores the last good pod template after a failed rollout.
	RollbackAnnotation = "troupe.sh/rollback-on-failure"
	// RestartAnnotation, set to "true" on a workload, rolls its pods when a ConfigMap or Secret that they use changes.
	RestartAnnotation = "troupe.sh/restart-on-config-change"
	// DeadlineAnnotation is the progress deadline of a StatefulSet or DaemonSet, which have no field for it.
	DeadlineAnnotation = "troupe.sh/progress-deadline"
	// RolledBackAnnotation holds the [Rollback] that restored a workload's current pod template.
	RolledBackAnnotation = "troupe.sh/rolled-back"
	// ConfigChangeAnnotation is the pod template annotation that triggers a restart. It names the
	// changed objects and their resourceVersions, and is not derived from their content.
	ConfigChangeAnnotation = "troupe.sh/config-change"
)

const (
	// RecordPrefix starts the name of the Secret in kube-system that holds a workload's rollout state.
	RecordPrefix = "troupe-rollout-"
	// ImagesField of that Secret lists the IDs of the images that a rollback would return to, one per line.
	ImagesField = "images"
)

// defaultDeadline equals the default of a Deployment's progressDeadlineSeconds.
const defaultDeadline = 10 * time.Minute

// Rollback describes an automatic rollback to the readers of a workload.
type Rollback struct {
	Time metav1.Time `json:"time"`
	// Generation is the workload's generation after the rollback.
	Generation int64  `json:"generation"`
	Cause      string `json:"cause"`
}

// RollbackOf returns the rollback in o's annotations, or nil if there is no valid one.
func RollbackOf(o metav1.Object) *Rollback {
	text := o.GetAnnotations()[RolledBackAnnotation]
	if text == "" {
		return nil
	}
	var r Rollback
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		return nil
	}
	return &r
}

// Annotation returns r as the value of [RolledBackAnnotation].
func (r Rollback) Annotation() string {
	text, _ := json.Marshal(r) // strings and numbers always encode
	return string(text)
}

// Enabled reports whether o sets the annotation to "true".
func Enabled(o metav1.Object, annotation string) bool {
	return o.GetAnnotations()[annotation] == "true"
}

// Deadline returns how long the rollout of a StatefulSet or DaemonSet can go without progress.
func Deadline(o metav1.Object) time.Duration {
	if d, ok := parseDeadline(o.GetAnnotations()[DeadlineAnnotation]); ok {
		return d
	}
	return defaultDeadline
}

func parseDeadline(text string) (time.Duration, bool) {
	d, err := time.ParseDuration(text)
	return d, err == nil && d >= time.Second
}

// TemplateOf returns a pointer to the pod template of a Deployment, StatefulSet or DaemonSet, and
// nil for other kinds.
func TemplateOf(o runtime.Object) *corev1.PodTemplateSpec {
	switch o := o.(type) {
	case *appsv1.Deployment:
		return &o.Spec.Template
	case *appsv1.StatefulSet:
		return &o.Spec.Template
	case *appsv1.DaemonSet:
		return &o.Spec.Template
	}
	return nil
}

// Check validates the annotations of a workload.
func Check(object runtime.Object) (errs field.ErrorList) {
	if TemplateOf(object) == nil {
		return nil
	}
	annotations, path := object.(metav1.Object).GetAnnotations(), field.NewPath("metadata", "annotations")
	for _, name := range []string{RollbackAnnotation, RestartAnnotation} {
		value, set := annotations[name]
		if set && value != "true" && value != "false" {
			errs = append(errs, field.NotSupported(path.Key(name), value, []string{"true", "false"}))
		}
	}
	if value, set := annotations[DeadlineAnnotation]; set {
		if _, ok := parseDeadline(value); !ok {
			errs = append(errs, field.Invalid(path.Key(DeadlineAnnotation), value, "must be a duration of at least 1s, such as 90s or 10m"))
		}
	}
	return errs
}
