// Package composelabels defines the labels that mark the objects and pods of "troupe compose".
package composelabels

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// The labels' keys.
const (
	ManagedBy = "app.kubernetes.io/managed-by"
	Project   = "app.kubernetes.io/instance"
	Service   = "app.kubernetes.io/name" // the name of the service's workload
)

// Manager is the value of [ManagedBy].
const Manager = "troupe-compose"

// AnnotationPrefix begins the names of the annotations that "troupe compose" sets.
const AnnotationPrefix = "compose.troupe.sh/"

// EnvSuffix ends the name of the Secret that holds a service's environment variables.
const EnvSuffix = "-env"

// PublishedSuffix ends the name of the LoadBalancer Service for a service's published ports.
const PublishedSuffix = "-published"

// Localhost labels the EndpointSlices of such a Service if its pods also have host ports at 127.0.0.1. Every node then
// serves the ports there. Only the controller sets it, so it needs the same permission as those host ports.
const Localhost = "compose.troupe.sh/localhost"

// IsManaged reports whether o belongs to a Compose project. Any user can set the label, so it must grant nothing.
func IsManaged(o metav1.Object) bool { return o.GetLabels()[ManagedBy] == Manager }
