package rights

import (
	"context"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/kubernetes/pkg/registry/rbac/validation"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Objects reads this node's replica. [journal.Hub] implements it.
type Objects interface {
	Get(api.Key) (*journal.Record, bool)
	List(resource, namespace string) []*journal.Record
}

// replica gives Kubernetes' RBAC authorizer the replica's shared objects, without copying them.
type replica struct{ Objects }

var _ interface {
	validation.RoleGetter
	validation.RoleBindingLister
	validation.ClusterRoleGetter
	validation.ClusterRoleBindingLister
} = replica{}

// GetRole implements [validation.RoleGetter].
func (r replica) GetRole(_ context.Context, namespace, name string) (*rbacv1.Role, error) {
	role, err := journal.Get[*rbacv1.Role](r.Objects, namespace, name)
	if role == nil && err == nil {
		return nil, apierrors.NewNotFound(rbacv1.Resource("roles"), name)
	}
	return role, err
}

// GetClusterRole implements [validation.ClusterRoleGetter].
func (r replica) GetClusterRole(_ context.Context, name string) (*rbacv1.ClusterRole, error) {
	role, err := journal.Get[*rbacv1.ClusterRole](r.Objects, "", name)
	if role == nil && err == nil {
		return nil, apierrors.NewNotFound(rbacv1.Resource("clusterroles"), name)
	}
	return role, err
}

// ListRoleBindings implements [validation.RoleBindingLister].
func (r replica) ListRoleBindings(_ context.Context, namespace string) ([]*rbacv1.RoleBinding, error) {
	return journal.List[*rbacv1.RoleBinding](r.Objects, namespace)
}

// ListClusterRoleBindings implements [validation.ClusterRoleBindingLister].
func (r replica) ListClusterRoleBindings(context.Context) ([]*rbacv1.ClusterRoleBinding, error) {
	return journal.List[*rbacv1.ClusterRoleBinding](r.Objects, "")
}
