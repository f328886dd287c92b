package container

import "context"

// Devices is the port to what hands out this machine's devices.
type Devices interface {
	// Equip adds to a container's spec what it needs for the devices that it wants.
	// It gets the same ones each time, until its sandbox is released.
	Equip(ctx context.Context, s Spec) (Spec, error)
	// Release frees the devices of a sandbox whose containers are gone.
	Release(sandbox string) error
}

// Device is a device file of the machine, in a container.
type Device struct {
	HostPath      string
	ContainerPath string // empty: the same
	Access        string // of the letters rwm; empty: all
}

// Offer is how many devices of one resource a machine has.
type Offer struct{ All, Healthy int64 }
