package restore

import (
	"slices"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/meshstate"
)

// keepMesh leaves WireGuard as it is. Only the mesh's controller can change the phase safely.
func keepMesh(r *restoration, restored, present objects) {
	fromPresent(r, restored, present)
	wanted := []troupev1.MeshPhase{troupev1.MeshPreparing, troupev1.MeshOn}
	if slices.Contains(wanted, meshstate.Phase(r.saved)) && !slices.Contains(wanted, meshstate.Phase(r.present)) {
		r.warn(`the snapshot's cluster used WireGuard, but traffic between the pods of this cluster's nodes is not encrypted: run "troupe wireguard on"`)
	}
}

// keepClusterNetwork leaves the pod network and the IPv6 ranges as they are.
func keepClusterNetwork(r *restoration, restored, present objects) {
	saved, _ := restored[api.Key{Resource: troupev1.ClusterNetworks, Name: troupev1.ClusterNetworkName}].(*troupev1.ClusterNetwork)
	switch usedCNI := saved != nil && saved.Spec.CNI; {
	case usedCNI && !r.Network.CNI:
		r.warn("the snapshot's cluster used --pod-network cni, but this cluster uses the built-in network: delete the restored network add-on")
	case !usedCNI && r.Network.CNI:
		r.warn("the snapshot's cluster used the built-in network, but this cluster uses --pod-network cni: install its network add-on again")
	}
	fromPresent(r, restored, present)
}
