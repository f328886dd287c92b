package guests

import (
	"context"
	"slices"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apply "k8s.io/apiextensions-apiserver/pkg/client/applyconfiguration/apiextensions/v1"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset/typed/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// storedVersionsGuard lets only a successful migration change a CRD's status.storedVersions. Kubernetes' controller
// also shortens the list after a failure, which would allow the removal of a version that still has objects.
type storedVersionsGuard struct {
	apiextensions.CustomResourceDefinitionInterface
}

// ApplyStatus implements [apiextensions.CustomResourceDefinitionInterface].
func (g storedVersionsGuard) ApplyStatus(ctx context.Context, crd *apply.CustomResourceDefinitionApplyConfiguration, o metav1.ApplyOptions) (*apiextensionsv1.CustomResourceDefinition, error) {
	succeeded := slices.ContainsFunc(crd.Status.Conditions, func(c apply.CustomResourceDefinitionConditionApplyConfiguration) bool {
		return ptr.Deref(c.Reason, "") == "MigrationSucceeded"
	})
	current, err := g.Get(ctx, *crd.Name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	// If the controller repeats its last step, it no longer notices that the CRD changed during the migration.
	stillMigrating := apihelpers.IsCRDConditionTrue(current, apiextensionsv1.StorageMigrating)
	if !succeeded || !stillMigrating || len(crd.Status.StoredVersions) == 0 {
		// Omitting the field would delete it if an earlier migration has applied it. crd has a resourceVersion, so a
		// concurrent change causes a conflict.
		crd.Status.StoredVersions = current.Status.StoredVersions
	}
	return g.CustomResourceDefinitionInterface.ApplyStatus(ctx, crd, o)
}
