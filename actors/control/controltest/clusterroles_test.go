package controltest_test

import (
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/clusterroles"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
)

// The fixture creates Kubernetes' default roles, and the test calls the aggregation controller itself. Reset starts it,
// Changed notifies it of a change, and Decide returns its writes.
func TestClusterRolesAreAggregated(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Advance(time.Second) // the default roles
		d := clusterroles.New(w.Journal.Hub())(nil).(reconcile.Follower)
		// settle commits the controller's writes until it has no more.
		settle := func() {
			t.Helper()
			for range 5 { // view aggregates into edit, and edit into admin
				changes := d.Decide(time.Time{}).Changes
				if len(changes) == 0 {
					return
				}
				w.Commit(changes...)
			}
			t.Error("aggregation does not converge")
		}
		grants := func(role, resource string) bool {
			for _, rule := range w.Get(clusterRoleKey(role)).(*rbacv1.ClusterRole).Rules {
				for _, r := range rule.Resources {
					if r == resource {
						return true
					}
				}
			}
			return false
		}
		d.Reset()
		settle()
		if !grants("admin", "pods") || !grants("view", "pods") || grants("view", "secrets") {
			t.Error("the default roles are not aggregated")
		}
		w.Create(&rbacv1.ClusterRole{
			ObjectMeta: metav1.ObjectMeta{Name: "things", Labels: map[string]string{"rbac.authorization.k8s.io/aggregate-to-view": "true"}},
			Rules:      []rbacv1.PolicyRule{{Verbs: []string{"get"}, APIGroups: []string{"example.com"}, Resources: []string{"things"}}},
		})
		d.Changed(nil)
		settle()
		for _, role := range []string{"view", "edit", "admin"} {
			if !grants(role, "things") {
				t.Errorf("%s lacks what was added", role)
			}
		}
		w.Delete(clusterRoleKey("things"))
		d.Changed(nil)
		settle()
		if grants("admin", "things") {
			t.Error("admin keeps the rules of a deleted role")
		}
	})
}

func clusterRoleKey(name string) api.Key { return api.KindFor(clusterroles.Resource).Key("", name) }
