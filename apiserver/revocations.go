package apiserver

import (
	"errors"
	"reflect"

	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/cluster/pki"
)

// protectRevocation rejects a request that would delete or change the record of a revocation,
// directly or through the garbage collector. Labels and annotations can change.
func protectRevocation(req kadmission.Attributes) error {
	was, _ := req.GetOldObject().(*core.Secret)
	if was == nil || was.Namespace != core.NamespaceSystem || !pki.IsRevocation(was.Name, was.Data) {
		return nil
	}
	if is, _ := req.GetObject().(*core.Secret); is != nil && reflect.DeepEqual(is.Data, was.Data) && len(is.OwnerReferences) == 0 && was.DeletionTimestamp == nil {
		return nil
	}
	return kadmission.NewForbidden(req, errors.New(`it records a revocation, which is permanent: to restore access, run "troupe credential create"`))
}
