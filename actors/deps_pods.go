package actors

import (
	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/node/containerworker"
	"github.com/troupe-sh/troupe/actors/node/pods"
	"github.com/troupe-sh/troupe/actors/node/podworker"
	"github.com/troupe-sh/troupe/actors/node/probe"
	"github.com/troupe-sh/troupe/actors/node/volumes"
)

// This file configures the actors that do the kubelet's work on pods. The pods actor starts a pod worker for each
// pod, which starts the container workers and probe actors. An actor.Producer is the constructor of such a child.

// Volumes sets up the volumes of pods, and the mounts of their containers.
type Volumes interface {
	volumes.Port
	containerworker.Volumes
}

func (d NodeDeps) podsConfig(worker actor.Producer) pods.Config {
	return pods.Config{
		Kernel: d.Kernel, Log: d.Log, Node: d.Node, Registry: d.Registry, Volumes: d.PID(volumesPath),
		Feed: d.Feed, Runtime: d.Runtime, Disk: d.Disk, Worker: worker, Confinement: d.Machine.Confinement, Stat: d.Stat,
		KeepFiles: d.KeepFiles,
	}
}

func (d NodeDeps) podWorkerConfig(container, probe actor.Producer) podworker.Config {
	return podworker.Config{
		Kernel: d.Kernel, Log: d.Log, Runtime: d.Runtime, Disk: d.Disk, Volumes: d.PID(volumesPath), Proxy: d.PID(ProxyPath),
		Policies: d.PID(policiesPath), Container: container, Probe: probe, Machine: d.Machine,
		Ingress: d.Hooks.Drain, CheckPorts: d.Hooks.CheckPorts, Devices: d.DRA, KeepFiles: d.KeepFiles,
	}
}

func (d NodeDeps) containerWorkerConfig() containerworker.Config {
	return containerworker.Config{
		Kernel: d.Kernel, Log: d.Log, Runtime: d.Runtime, Disk: d.Disk, Hooks: d.Probes, Images: d.PID(ImagesPath),
		Machine: d.Machine, Backoff: d.Backoff, BackoffFloor: d.BackoffFloor, Volumes: d.Volumes,
	}
}

func (d NodeDeps) probeConfig() probe.Config {
	return probe.Config{Kernel: d.Kernel, Port: d.Probes}
}
