package nodehealth

import (
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/messages"
)

// KubernetesVersion reports that the cluster's confirmed version is older than this release's. One version
// behind is the normal state after an upgrade. Further behind, the cluster approaches the limit of emulation.
func KubernetesVersion(confirmed kubeversion.Minor) *messages.Reason {
	if confirmed >= kubeversion.Latest {
		return nil
	}
	r := why.Waiting(catalog.KubernetesUnconfirmed,
		`is not confirmed, so the cluster behaves as %s and can be downgraded: once all nodes are upgraded, run "troupe upgrade --confirm"`, confirmed.String())
	if confirmed < kubeversion.Latest-1 {
		r = why.Warn(r)
	}
	return why.Of("Kubernetes "+kubeversion.Latest.String(), r)
}
