package rights

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Each case lists the objects that together allow a user to read a pod's history. All of them are necessary.
func TestAMissingOrUndecodableObjectGrantsAUserNothing(t *testing.T) {
	rules := []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"get", "list"}}}
	subjects := []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: "ada"}}
	inShop := metav1.ObjectMeta{Namespace: "shop", Name: "reader"}
	clusterWide := metav1.ObjectMeta{Name: "reader"}
	canRead := func(s *journal.State) bool {
		viewer := New(Config{Objects: s}).Viewer(t.Context(), &user.DefaultInfo{Name: "ada"})
		return viewer.CanReadPast(journal.Key[*corev1.Pod]("shop", "web"), time.Now())
	}
	withValue := func(s *journal.State, o api.Object, value []byte) *journal.State {
		next, err := s.Amended([]journal.Change{{Key: api.KeyOf(o), Value: value}})
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
	for name, objects := range map[string][]api.Object{
		"Role": {
			&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}},
			&rbacv1.Role{ObjectMeta: inShop, Rules: rules},
			&rbacv1.RoleBinding{ObjectMeta: inShop, Subjects: subjects, RoleRef: rbacv1.RoleRef{Kind: "Role", Name: "reader"}},
		},
		"ClusterRole": {
			&rbacv1.ClusterRole{ObjectMeta: clusterWide, Rules: rules},
			&rbacv1.ClusterRoleBinding{ObjectMeta: clusterWide, Subjects: subjects, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "reader"}},
		},
	} {
		intact := journal.NewState(api.Decode)
		for _, o := range objects {
			value, err := api.Encode(o)
			if err != nil {
				t.Fatal(err)
			}
			intact = withValue(intact, o, value)
		}
		if !canRead(intact) {
			t.Errorf("the read is denied, although a %s allows it", name)
		}
		for _, o := range objects {
			if canRead(withValue(intact, o, nil)) {
				t.Errorf("the read is allowed, although %s is missing", api.KeyOf(o))
			}
			if canRead(withValue(intact, o, []byte("not protobuf"))) {
				t.Errorf("the read is allowed, although %s is undecodable", api.KeyOf(o))
			}
		}
	}
}
