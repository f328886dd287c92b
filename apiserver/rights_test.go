package apiserver_test

import (
	"slices"
	"strings"
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
)

// impersonate returns a client that impersonates a user.
func impersonate(t *testing.T, s *apiservertest.Server, name string, groups ...string) *kubernetes.Clientset {
	t.Helper()
	c := s.Config()
	c.Impersonate = rest.ImpersonationConfig{UserName: name, Groups: append(groups, "system:authenticated")}
	return must.Get(kubernetes.NewForConfig(c))(t)
}

// roleBinding grants a Role or ClusterRole to a user in the namespace default.
func roleBinding(kind, role, user string) *rbacv1.RoleBinding {
	return &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: role + "-" + user, Namespace: "default"},
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: kind, Name: role},
		Subjects:   []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: user}},
	}
}

func TestRolesGrantPermissions(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, echo{})
	root := s.Client("")
	must.Get(root.RbacV1().Roles("default").Create(t.Context(), &rbacv1.Role{
		ObjectMeta: metav1.ObjectMeta{Name: "reader"},
		Rules:      []rbacv1.PolicyRule{{Verbs: []string{"get", "list"}, APIGroups: []string{""}, Resources: []string{"configmaps", "pods", "pods/exec"}}},
	}, createOptions))(t)
	must.Get(root.RbacV1().RoleBindings("default").Create(t.Context(), roleBinding("Role", "reader", "ann"), createOptions))(t)
	must.Get(root.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "operators"},
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: "cluster-admin"},
		Subjects:   []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.GroupKind, Name: "operators"}},
	}, createOptions))(t)
	ann, operator, node := impersonate(t, s, "ann"), impersonate(t, s, "bob", "operators"), impersonate(t, s, "system:node:n9", "system:nodes")
	configMap := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "a"}}
	for name, q := range map[string]struct {
		do      func() error
		wantErr string // part of the error; empty if allowed
	}{
		"what the role lists": {func() error {
			_, err := ann.CoreV1().ConfigMaps("default").List(t.Context(), metav1.ListOptions{})
			return err
		}, ""},
		"another verb": {
			func() error {
				_, err := ann.CoreV1().ConfigMaps("default").Create(t.Context(), configMap, createOptions)
				return err
			},
			`configmaps is forbidden: User "ann" cannot create resource "configmaps" in API group "" in the namespace "default"`,
		},
		"another namespace": {
			func() error {
				_, err := ann.CoreV1().ConfigMaps("kube-system").List(t.Context(), metav1.ListOptions{})
				return err
			},
			`User "ann" cannot list resource "configmaps" in API group "" in the namespace "kube-system"`,
		},
		"all namespaces": {
			func() error {
				_, err := ann.CoreV1().ConfigMaps("").List(t.Context(), metav1.ListOptions{})
				return err
			},
			`at the cluster scope`,
		},
		"discovery": {func() error { _, err := ann.Discovery().ServerVersion(); return err }, ""},
		// Exec always needs the verb create, even for the GET of a WebSocket client.
		"exec with only the verb get": {
			func() error {
				return ann.CoreV1().RESTClient().Get().Namespace("default").Resource("pods").Name("p").SubResource("exec").Param("command", "id").Do(t.Context()).Error()
			},
			`cannot create resource "pods/exec"`,
		},
		"a role that has more permissions than its creator": {
			func() error {
				_, err := impersonate(t, s, "maker").RbacV1().Roles("default").Create(t.Context(), &rbacv1.Role{
					ObjectMeta: metav1.ObjectMeta{Name: "more"},
					Rules:      []rbacv1.PolicyRule{{Verbs: []string{"get"}, APIGroups: []string{""}, Resources: []string{"secrets"}}},
				}, createOptions)
				return err
			},
			"attempting to grant RBAC permissions not currently held",
		},
		"a binding for a group": {func() error {
			return operator.CoreV1().ConfigMaps("default").DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{})
		}, ""},
		"a node lists Secrets": {
			func() error {
				_, err := node.CoreV1().Secrets("default").List(t.Context(), metav1.ListOptions{})
				return err
			},
			`User "system:node:n9" cannot list resource "secrets"`,
		},
	} {
		if strings.HasPrefix(name, "a role that has more") {
			must.Get(root.RbacV1().Roles("default").Create(t.Context(), &rbacv1.Role{
				ObjectMeta: metav1.ObjectMeta{Name: "makes-roles"},
				Rules:      []rbacv1.PolicyRule{{Verbs: []string{"create"}, APIGroups: []string{rbacv1.GroupName}, Resources: []string{"roles"}}},
			}, createOptions))(t)
			must.Get(root.RbacV1().RoleBindings("default").Create(t.Context(), roleBinding("Role", "makes-roles", "maker"), createOptions))(t)
		}
		err := q.do()
		if q.wantErr == "" && err != nil || q.wantErr != "" && (!apierrors.IsForbidden(err) || !strings.Contains(err.Error(), q.wantErr)) {
			t.Errorf("%s: %v, want %q", name, err, q.wantErr)
		}
	}
}

// Kubernetes' built-in role system:aggregate-to-view can read pods and Services, but cannot delete them.
func TestAccessAndRulesReviews(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, echo{})
	root := s.Client("")
	must.Get(root.RbacV1().RoleBindings("default").Create(t.Context(), roleBinding("ClusterRole", "system:aggregate-to-view", "ann"), createOptions))(t)
	for verb, allowed := range map[string]bool{"list": true, "delete": false} {
		attributes := authorizationv1.ResourceAttributes{Verb: verb, Resource: "pods", Namespace: "default"}
		other := must.Get(root.AuthorizationV1().SubjectAccessReviews().Create(t.Context(), &authorizationv1.SubjectAccessReview{
			Spec: authorizationv1.SubjectAccessReviewSpec{User: "ann", ResourceAttributes: &attributes},
		}, createOptions))(t)
		local := must.Get(root.AuthorizationV1().LocalSubjectAccessReviews("default").Create(t.Context(), &authorizationv1.LocalSubjectAccessReview{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default"}, Spec: authorizationv1.SubjectAccessReviewSpec{User: "ann", ResourceAttributes: &attributes},
		}, createOptions))(t)
		self := must.Get(impersonate(t, s, "ann").AuthorizationV1().SelfSubjectAccessReviews().Create(t.Context(), &authorizationv1.SelfSubjectAccessReview{
			Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &attributes},
		}, createOptions))(t)
		if other.Status.Allowed != allowed || local.Status.Allowed != allowed || self.Status.Allowed != allowed {
			t.Errorf("%s: %+v, %+v, %+v; want %v", verb, other.Status, local.Status, self.Status, allowed)
		}
	}
	rules := must.Get(impersonate(t, s, "ann").AuthorizationV1().SelfSubjectRulesReviews().Create(t.Context(), &authorizationv1.SelfSubjectRulesReview{
		Spec: authorizationv1.SelfSubjectRulesReviewSpec{Namespace: "default"},
	}, createOptions))(t)
	if !slices.ContainsFunc(rules.Status.ResourceRules, func(r authorizationv1.ResourceRule) bool { return slices.Contains(r.Resources, "services") }) {
		t.Errorf("ann's rules lack services: %+v", rules.Status)
	}
}
