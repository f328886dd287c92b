package container

import "context"

// Devices allocates the node's devices to containers.
type Devices interface {
	// Equip allocates the devices in s.Wants and adds them to the spec. A container gets the same devices until
	// its sandbox is released.
	Equip(ctx context.Context, s Spec) (Spec, error)
	// Release frees the devices of a sandbox whose containers are gone.
	Release(sandbox string) error
}

// Device is a host device file that is exposed to a container.
type Device struct {
	HostPath      string
	ContainerPath string // defaults to HostPath
	Access        string // a subset of "rwm"; empty means all
}

// Offer counts a node's devices of one resource.
type Offer struct{ All, Healthy int64 }
