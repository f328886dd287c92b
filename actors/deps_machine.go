package actors

import (
	"github.com/troupe-sh/troupe/actors/node/machine"
	"github.com/troupe-sh/troupe/actors/node/routes"
)

// machineConfig configures the actor that registers this node's Node object and reports its status.
func (d NodeDeps) machineConfig() machine.Config {
	return machine.Config{
		Kernel: d.Kernel, Log: d.Log, Node: d.Node, Registry: d.Registry, Feed: d.Feed, Runtime: d.Runtime, Host: d.Host,
		Version: d.Version, MaxPods: d.MaxPods, ClusterCIDR: d.Pods, ServiceCIDR: d.Services.Prefix, DNS: d.Machine.ClusterDNS,
		KubeletPort: d.KubeletPort, Inspect: d.Inspect, Heartbeats: d.Heartbeats,
		Labels: d.Labels, Registration: d.Registration, Gates: d.Gates, MeshAddress: d.MeshAddress, Network: d.Options, CNIChain: d.CNIChain,
		Routes: d.PID(routesPath), Annotations: d.Annotations, Joined: d.Joined, Devices: d.Devices, Reserved: d.Reserved,
	}
}

// routesConfig configures the actor that maintains the routes to pods on other nodes.
func (d NodeDeps) routesConfig() routes.Config {
	return routes.Config{Kernel: d.Kernel, Log: d.Log, Node: d.Node, Feed: d.Feed, Routes: d.Routes, Machine: d.PID(MachinePath), CNI: d.CNI}
}
