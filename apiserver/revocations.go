package apiserver

import (
	"errors"
	"reflect"

	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/cluster/pki"
)

// protectRevocation rejects a request that would delete or change a Secret that records revoked credentials,
// directly or through the garbage collector. Labels and annotations can change.
func protectRevocation(req kadmission.Attributes) error {
	old, _ := req.GetOldObject().(*core.Secret)
	if old == nil || old.Namespace != core.NamespaceSystem || !pki.IsRevocation(old.Name, old.Data) {
		return nil
	}
	updated, _ := req.GetObject().(*core.Secret) // nil for a deletion
	keepsData := updated != nil && reflect.DeepEqual(updated.Data, old.Data)
	if keepsData && len(updated.OwnerReferences) == 0 && old.DeletionTimestamp == nil {
		return nil
	}
	return kadmission.NewForbidden(req, errors.New(`it records a revocation, which is permanent: to restore access, run "troupe credential create"`))
}
