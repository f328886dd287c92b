package rights

import (
	"context"
	"fmt"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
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
	return get[*rbacv1.Role](r, "roles", namespace, name)
}

// GetClusterRole implements [validation.ClusterRoleGetter].
func (r replica) GetClusterRole(_ context.Context, name string) (*rbacv1.ClusterRole, error) {
	return get[*rbacv1.ClusterRole](r, "clusterroles", "", name)
}

// ListRoleBindings implements [validation.RoleBindingLister].
func (r replica) ListRoleBindings(_ context.Context, namespace string) ([]*rbacv1.RoleBinding, error) {
	return list[*rbacv1.RoleBinding](r, "rolebindings", namespace)
}

// ListClusterRoleBindings implements [validation.ClusterRoleBindingLister].
func (r replica) ListClusterRoleBindings(context.Context) ([]*rbacv1.ClusterRoleBinding, error) {
	return list[*rbacv1.ClusterRoleBinding](r, "clusterrolebindings", "")
}

func rbacResource(name string) schema.GroupResource {
	return schema.GroupResource{Group: rbacv1.GroupName, Resource: name}
}

func get[T api.Object](from Objects, plural, namespace, name string) (none T, err error) {
	record, ok := from.Get(api.Key{Resource: rbacResource(plural).String(), Namespace: namespace, Name: name})
	if !ok {
		return none, apierrors.NewNotFound(rbacResource(plural), name)
	}
	return decodeAs[T](record)
}

func list[T api.Object](from Objects, plural, namespace string) ([]T, error) {
	records := from.List(rbacResource(plural).String(), namespace)
	all := make([]T, len(records))
	for i, record := range records {
		var err error
		if all[i], err = decodeAs[T](record); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func decodeAs[T api.Object](record *journal.Record) (none T, err error) {
	o, err := record.Object()
	if err != nil {
		return none, fmt.Errorf("read %s: %w", record.Key, err)
	}
	return o.(T), nil
}
