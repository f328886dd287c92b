package main

import "github.com/troupe-sh/troupe/test/lab"

// startCluster starts the nodes and the pod network that o specifies.
func startCluster(t lab.TB, o options) *lab.Cluster {
	flags := []string{"--runtimes", "test-handler=io.containerd.runc.v2"} // the tests expect this handler
	if o.dualStack {
		flags = append(flags, lab.DualStackFlags...)
	}
	cluster := lab.NewCluster(t, flags...)
	cluster.Containerd = nil // hostNetwork pods need a containerd in their host's network namespace
	cluster.Settings = lab.SlowFailureDetection
	if o.dualStack {
		cluster.Net.EnableIPv6()
	}
	if o.dra {
		cluster.UseStandardDriverDirs() // the tests deploy one manifest to all nodes
	}
	if o.flannel {
		cluster.StartWithCNI(o.servers, o.workers)
		lab.InstallFlannel(t, cluster.Hosts)
	} else {
		cluster.Start(o.servers, o.workers)
	}
	if o.wireGuard {
		cluster.Hosts[0].Troupe("wireguard", "on")
	}
	return cluster
}
