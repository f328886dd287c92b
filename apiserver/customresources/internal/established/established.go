// Package established lets a single-node cluster serve a new CRD without delay.
package established

import (
	"time"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// newCRDDelay is how long Kubernetes' handler delays the creation of an object whose CRD was
// established less than that ago, because the other servers may not know the CRD yet.
const newCRDDelay = 2 * time.Second

// SkipDelay avoids that delay in a single-node cluster: it returns a copy of crd whose Established
// condition is backdated.
func SkipDelay(hub *journal.Hub, crd *apiextensionsv1.CustomResourceDefinition) *apiextensionsv1.CustomResourceDefinition {
	established := apihelpers.FindCRDCondition(crd, apiextensionsv1.Established)
	if established == nil || time.Since(established.LastTransitionTime.Time) >= newCRDDelay || hub.Snapshot().Count("nodes") > 1 {
		return crd
	}
	crd = crd.DeepCopy()
	backdated := apihelpers.FindCRDCondition(crd, apiextensionsv1.Established) // points into the copy
	backdated.LastTransitionTime.Time = established.LastTransitionTime.Add(-newCRDDelay)
	return crd
}
