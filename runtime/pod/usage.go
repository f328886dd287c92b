package pod

import (
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// Usage is the resource usage of a node and its pods, computed from two samples. It is shared, so do not modify
// it.
type Usage struct {
	Node Rates // the whole host, including processes outside pods
	Pods map[types.UID]PodUsage
}

// PodUsage is the usage of a pod. It exists only if it covers all running containers.
type PodUsage struct {
	Containers []ContainerUsage // sorted by name
	At         time.Time        // the earliest of the containers' times
	Window     time.Duration
}

// ContainerUsage is the usage of one container.
type ContainerUsage struct {
	Name string
	Rates
}

// Rates are the average CPU usage over Window, and the memory usage at its end.
type Rates struct {
	CPU    int64 // nanocores
	Memory int64 // working set, bytes
	At     time.Time
	Window time.Duration // 0: not known yet
}

// Messages of the usage actor.
type (
	// AskUsage requests the current usage. The reply is UsageOf.
	AskUsage struct{}

	// UsageOf is the reply to AskUsage. Usage is nil if Err is set.
	UsageOf struct {
		Usage *Usage
		Err   error
	}
)
