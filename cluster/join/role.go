package join

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// serverLabel is how Kubernetes' tools recognize servers.
const serverLabel = "node-role.kubernetes.io/control-plane"

// setIdentityAndRole records in n the host's machine ID, which derives from its public key, and its role:
// worker, server, or witness (a server that votes but runs no workloads).
func setIdentityAndRole(n *corev1.Node, machineID string, role pki.Role) {
	// A recovered server enrols with a new key and without a token, and stays a witness if it was one.
	recoveredWitness := witness.Is(n) && n.Annotations[pki.MachineAnnotation] != machineID
	isWitness := role == pki.RoleWitness || recoveredWitness
	metav1.SetMetaDataAnnotation(&n.ObjectMeta, pki.MachineAnnotation, machineID)
	n.Labels = maps.Clone(n.Labels)
	delete(n.Labels, serverLabel)
	if role.IsServer() {
		metav1.SetMetaDataLabel(&n.ObjectMeta, serverLabel, "")
	}
	witness.Set(n, isWitness)
}
