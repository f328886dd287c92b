// Package sleep defines the annotations of scale to zero. A user sets [AfterAnnotation] on a
// workload. The leader marks the workload's Services, each node reports which of those Services
// are in use, and the leader stops the pods of a workload that no node uses.
package sleep

import (
	"encoding/json"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

const (
	// AfterAnnotation of a Deployment or StatefulSet is how long it must be idle before it sleeps.
	AfterAnnotation = "troupe.sh/scale-to-zero-after"
	// SinceAnnotation marks a sleeping workload and its ReplicaSets with the time at which it stopped.
	SinceAnnotation = "troupe.sh/sleeping-since"
	// ServiceAnnotation holds a Service's [Marker].
	ServiceAnnotation = "troupe.sh/sleep-state"
	// NodeAnnotation holds a node's [Report].
	NodeAnnotation = "troupe.sh/service-activity"
)

// MinAfter is the shortest value of [AfterAnnotation].
const MinAfter = time.Second

// After returns the idle period of a workload, or 0 if it has no valid [AfterAnnotation].
func After(o metav1.Object) time.Duration { return parseAfter(o.GetAnnotations()[AfterAnnotation]) }

func parseAfter(text string) time.Duration {
	if d, err := time.ParseDuration(text); err == nil && d >= MinAfter {
		return d
	}
	return 0
}

// Check validates the [AfterAnnotation] of a Deployment or StatefulSet.
func Check(object runtime.Object) field.ErrorList {
	switch object.(type) {
	case *appsv1.Deployment, *appsv1.StatefulSet:
		o := object.(metav1.Object)
		if text, ok := o.GetAnnotations()[AfterAnnotation]; ok && After(o) == 0 {
			path := field.NewPath("metadata", "annotations").Key(AfterAnnotation)
			return field.ErrorList{field.Invalid(path, text, "must be a duration of at least 1s, such as 90s, 5m or 12h; remove the annotation to keep the pods running")}
		}
	}
	return nil
}

// Asleep reports whether a workload or ReplicaSet has [SinceAnnotation].
func Asleep(o metav1.Object) bool { return o.GetAnnotations()[SinceAnnotation] != "" }

// Frozen reports whether the controller of a ReplicaSet or StatefulSet must leave its pods and its
// status unchanged. The status keeps reporting ready replicas, so tools that wait for a rollout
// finish. A change of the spec ends the freeze, and the status that results wakes the workload.
func Frozen(o metav1.Object) bool {
	if !Asleep(o) {
		return false
	}
	switch o := o.(type) {
	case *appsv1.ReplicaSet:
		owner := metav1.GetControllerOfNoCopy(o)
		return owner != nil && owner.Kind == "Deployment" && o.Status.ObservedGeneration == o.Generation
	case *appsv1.StatefulSet:
		return o.Status.ObservedGeneration == o.Generation
	}
	return false
}

// Phase is the state of a Service whose workload can sleep.
type Phase string

// The phases.
const (
	Awake    Phase = "Awake"    // nodes hold new connections only while no endpoint is ready
	Draining Phase = "Draining" // nodes hold new connections, and confirm that none is open
	Sleeping Phase = "Sleeping" // nodes hold new connections; the pods are stopping or gone
)

// Marker is the value of [ServiceAnnotation], such as "Awake 5m0s". The zero value means that the
// Service has nothing to do with scale to zero.
type Marker struct {
	Phase Phase
	After time.Duration // the idle period; see [AfterAnnotation]
}

// MarkerOf returns the zero value for a Service without a valid marker.
func MarkerOf(s *corev1.Service) Marker {
	text, ok := s.Annotations[ServiceAnnotation]
	if !ok {
		return Marker{}
	}
	phase, after, _ := strings.Cut(text, " ")
	m := Marker{Phase: Phase(phase), After: parseAfter(after)}
	knownPhase := m.Phase == Awake || m.Stopped()
	if m.After > 0 && knownPhase {
		return m
	}
	return Marker{}
}

// Stopped reports whether new connections must stay away from the Service's endpoints.
func (m Marker) Stopped() bool { return m.Phase == Draining || m.Phase == Sleeping }

// String returns the annotation's value.
func (m Marker) String() string {
	if m.Phase == "" {
		return ""
	}
	return string(m.Phase) + " " + m.After.String()
}

// ID identifies a Service in a [Report]. It is short because a report can list thousands. A
// collision only keeps a workload awake.
type ID string

// IDOf returns the start of the Service's UID.
func IDOf(s *corev1.Service) ID { return ID(s.UID[:min(len(s.UID), 8)]) }

// Report is the value of [NodeAnnotation]. It changes only when a Service becomes active or idle
// on the node, or starts to drain.
type Report struct {
	// Active lists the Services that had a connection within their idle period, sorted.
	Active []ID `json:"active,omitempty"`
	// Drained is a resourceVersion. The node has held the new connections of every draining
	// Service up to this version, and has checked for open connections afterwards.
	Drained uint64 `json:"drained,omitempty"`
	// Error is why the node cannot hold connections.
	Error string `json:"error,omitempty"`
}

// ReportOf returns the zero value for a Node without a valid report.
func ReportOf(n *corev1.Node) (r Report) {
	if text := n.Annotations[NodeAnnotation]; text == "" || json.Unmarshal([]byte(text), &r) != nil {
		return Report{}
	}
	return r
}

// String returns the annotation's value, which is empty for the zero value.
func (r Report) String() string {
	if len(r.Active) == 0 && r.Drained == 0 && r.Error == "" {
		return ""
	}
	text, _ := json.Marshal(r) // strings and numbers always encode
	return string(text)
}

// Selects reports whether a Service's endpoints include pods with these labels.
func Selects(s *corev1.Service, labels map[string]string) bool {
	for key, want := range s.Spec.Selector {
		if got, ok := labels[key]; !ok || got != want {
			return false
		}
	}
	return len(s.Spec.Selector) > 0 && s.Spec.Type != corev1.ServiceTypeExternalName
}

// CanWake reports whether connections to a Service pass the nodes' Service rules, which hold them.
func CanWake(s *corev1.Service) bool {
	_, otherProxy := s.Labels["service.kubernetes.io/service-proxy-name"]
	hasClusterIP := s.Spec.ClusterIP != "" && s.Spec.ClusterIP != corev1.ClusterIPNone
	return hasClusterIP && !otherProxy && !dockercompat.ForwardsAllPorts(s)
}

// WakesOnConnection reports whether a Service has no endpoints only because its workload sleeps.
func WakesOnConnection(s *corev1.Service) bool { return MarkerOf(s).Phase == Sleeping && CanWake(s) }
