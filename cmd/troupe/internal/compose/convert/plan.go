package convert

import (
	"slices"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// Plan is what must exist in a cluster for a project, in the order of creation.
type Plan struct {
	Project   string // the value of [ProjectLabel]
	Namespace string
	// Shared has the objects that precede all workloads: PVCs, NetworkPolicies,
	// and the Services that make names resolve.
	Shared []*unstructured.Unstructured
	// Services lists each service after its dependencies.
	Services []Service
	External []Reference
	Imports  []Import
	// ReadOnlyCopies has the PVCs of the copied directories that no service can write to.
	ReadOnlyCopies []string
	Builds         []Build
	Warnings       []Finding

	HostMounts     []HostMount
	BackupSchedule string // of the top-level x-troupe
}

// Service is the translation of one Compose service.
type Service struct {
	Name      string // as in the Compose file
	DependsOn []Dependency
	// Objects precede the workload: its Secrets, published ports and Ingress.
	Objects []*unstructured.Unstructured
	// Workload is a Deployment or a Job. Its name is the value of [ServiceLabel].
	Workload *unstructured.Unstructured
	URLs     []string
	// UnhealthyAfter is how long Docker waits for a new container to pass its health check, or 0 if unknown.
	UnhealthyAfter time.Duration
	// MayComplete marks a Deployment whose container Docker would not restart after a successful exit.
	MayComplete bool
	// FileOwners has the entries of dockercompat.FileOwnersAnnotation, and Binds the sources of the live bind mounts.
	// Workload reflects neither, because that would replace the pods that an earlier version has started.
	FileOwners, Binds []string
}

// Dependency is a condition that another service must meet before a service starts.
type Dependency struct {
	Service   string // as in the Compose file
	Condition string // such as [types.ServiceConditionHealthy]
	Required  bool   // if false, a failure is only a warning
	Restart   bool   // restart the dependent service after an update of Service
	// RestartIsForAddress means that the file does not request Restart: a proxy needs it if Service changes its address.
	RestartIsForAddress bool
}

// Reference names an object that the project uses but does not create.
type Reference struct {
	Kind string // PersistentVolumeClaim, Secret or ConfigMap
	Name string
}

// Import is a local directory that provides the first content of a PVC.
type Import struct {
	PVC       string
	Directory string
}

// Build is an image to build and push before its service starts.
type Build struct {
	Service  string // as in the Compose file
	Image    string
	Platform string
	Always   bool // build even if the cluster has the image
	Config   types.BuildConfig
}

// Objects returns all objects in the order of creation, without the Namespace.
func (p *Plan) Objects() []*unstructured.Unstructured {
	objects := slices.Clone(p.Shared)
	for _, service := range p.Services {
		objects = append(objects, service.Objects...)
		objects = append(objects, service.Workload)
	}
	return objects
}
