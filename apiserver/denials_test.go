package apiserver_test

import (
	"slices"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// A pod counts as using the API only while a request that it has sent is allowed.
func TestAPodsDeniedAndAllowedRequestsAreObserved(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	pod, root := createRobotPod(t, s), s.Client("application/json")
	robot := tokenClient(t, s, must.Get(root.CoreV1().ServiceAccounts("default").CreateToken(ctx, "robot", tokenRequestFor(pod), createOptions))(t).Status.Token)
	expect := func(when string, wantAllowed bool) {
		t.Helper()
		found, key := must.Get(s.API.ObserveDenials(ctx))(t), view.AllowedRequestsKey(pod.UID)
		allowed := slices.ContainsFunc(found, func(o *messages.Observation) bool { return o.Resource == key.Resource && o.Name == key.Name })
		denied := slices.ContainsFunc(found, func(o *messages.Observation) bool {
			return o.Name == pod.Name && o.Reason.Code == catalog.APIRequestsForbidden
		})
		if allowed != wantAllowed || !denied {
			t.Errorf("%s: got %v, want a denial, and an allowed request: %t", when, found, wantAllowed)
		}
	}
	if _, err := robot.CoreV1().Secrets("default").List(ctx, metav1.ListOptions{}); !apierrors.IsForbidden(err) {
		t.Fatalf("got %v, want Forbidden", err)
	}
	must.Get(robot.Discovery().ServerGroups())(t)
	must.Get(robot.AuthenticationV1().SelfSubjectReviews().Create(ctx, &authenticationv1.SelfSubjectReview{}, createOptions))(t)
	expect("after requests that every user can send", false)

	name := metav1.ObjectMeta{Namespace: "default", Name: "robot"}
	s.Must(&rbacv1.Role{ObjectMeta: name, Rules: []rbacv1.PolicyRule{{Verbs: []string{"list"}, APIGroups: []string{""}, Resources: []string{"pods"}}}})
	s.Must(&rbacv1.RoleBinding{ObjectMeta: name, RoleRef: rbacv1.RoleRef{Kind: "Role", Name: "robot"}, Subjects: []rbacv1.Subject{{Kind: "User", Name: account}}})
	expect("with an unused permission", false)
	must.Get(robot.CoreV1().Pods("default").List(ctx, metav1.ListOptions{}))(t)
	expect("after an allowed request", true)

	must.Succeed(t, root.RbacV1().RoleBindings("default").Delete(ctx, "robot", metav1.DeleteOptions{}))
	expect("after the permission was revoked", false)
}
