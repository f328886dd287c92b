package apiserver_test

import (
	"net/http"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/features"
)

// A request that needs a new feature is forbidden until every node supports it. Its first real use then enables the
// feature, which keeps older agents out. A node whose version lacks a Troupe release counts as old. An annotation of
// kube-system lists the enabled features. hostUsers needs userNamespaces, and a read-only backup repository needs
// repositoryOptions. CARotation is requested only in dry runs, so it is never enabled.
// The annotation troupe.sh/dns-aliases needs dockerCompat.
func TestFeaturesWaitForEveryNode(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, nil)
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem}})
	node := s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w1"}}).(*corev1.Node)
	report := func(version string) {
		n := node.DeepCopy()
		n.Status.NodeInfo.KubeletVersion, n.Status.DeclaredFeatures = version, features.Declared()
		s.Change(command.Change{Op: command.Status, Key: api.KeyOf(n), UID: n.UID, Object: n})
	}
	ctx, client := t.Context(), s.Client("application/json")
	annotate := func(value string, dryRun []string) error {
		patch := `{"metadata":{"annotations":{"` + features.Annotation + `":"` + value + `"}}}`
		_, err := client.CoreV1().Namespaces().Patch(ctx, metav1.NamespaceSystem, types.MergePatchType, []byte(patch), metav1.PatchOptions{DryRun: dryRun})
		return err
	}
	repository := func(o metav1.CreateOptions) error {
		secret := &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: persistent.RepositoryPrefix + "theirs"},
			Data:       map[string][]byte{persistent.Location: []byte("s3:https://s3.example/bucket"), persistent.Key: []byte("key")},
		}
		persistent.SetRepositoryStatus(secret, persistent.RepositoryStatus{ReadOnly: true})
		_, err := client.CoreV1().Secrets(metav1.NamespaceSystem).Create(ctx, secret, o)
		return err
	}
	meta := metav1.ObjectMeta{Name: "web", Labels: map[string]string{"app": "web"}}
	spec := corev1.PodSpec{HostUsers: ptr.To(false), AutomountServiceAccountToken: ptr.To(false), Containers: []corev1.Container{{Name: "web", Image: "web"}}}
	requests := map[string]func(metav1.CreateOptions) error{
		"resourceClaims in a template": func(o metav1.CreateOptions) error {
			claimant := spec
			claimant.HostUsers = nil
			claimant.ResourceClaims = []corev1.PodResourceClaim{{Name: "gpu", ResourceClaimName: new("gpu")}}
			_, err := client.AppsV1().ReplicaSets("default").Create(ctx, &appsv1.ReplicaSet{ObjectMeta: meta, Spec: appsv1.ReplicaSetSpec{
				Selector: &metav1.LabelSelector{MatchLabels: meta.Labels}, Template: corev1.PodTemplateSpec{ObjectMeta: meta, Spec: claimant},
			}}, o)
			return err
		},
		"hostUsers in a template": func(o metav1.CreateOptions) error {
			_, err := client.AppsV1().Deployments("default").Create(ctx, &appsv1.Deployment{ObjectMeta: meta, Spec: appsv1.DeploymentSpec{
				Selector: &metav1.LabelSelector{MatchLabels: meta.Labels}, Template: corev1.PodTemplateSpec{ObjectMeta: meta, Spec: spec},
			}}, o)
			return err
		},
		"a read-only repository": repository,
		"an annotation for Compose": func(o metav1.CreateOptions) error {
			_, err := client.CoreV1().Services("default").Create(ctx, &corev1.Service{
				ObjectMeta: metav1.ObjectMeta{Name: "db", Annotations: map[string]string{"troupe.sh/dns-aliases": "my_db"}}, Spec: corev1.ServiceSpec{ClusterIP: "None"},
			}, o)
			return err
		},
		"the annotation": func(metav1.CreateOptions) error {
			return annotate(string(features.CARotation), []string{metav1.DryRunAll})
		},
	}
	expectEnabled := func(want string) {
		t.Helper()
		if got := strings.Join(features.Enabled(s.Store.Hub()), ","); got != want {
			t.Errorf("enabled features: %q, want %q", got, want)
		}
	}

	report("v1.36.3+troupe")
	for name, request := range requests {
		if err := request(metav1.CreateOptions{}); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "node w1 does not support") {
			t.Errorf("%s, with an old node: %v", name, err)
		}
	}

	report("v1.36.3+troupe.v0.2.0")
	for _, step := range []struct {
		options metav1.CreateOptions
		enabled string
	}{
		{metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}, ""},
		{metav1.CreateOptions{}, "Troupe/dockerCompat,Troupe/dynamicResources,Troupe/repositoryOptions,Troupe/userNamespaces"},
	} {
		for name, request := range requests {
			if err := request(step.options); err != nil {
				t.Errorf("%s, after the upgrade: %v", name, err)
			}
		}
		expectEnabled(step.enabled)
	}
	if err := annotate("Troupe/future", nil); !apierrors.IsForbidden(err) {
		t.Errorf("an unknown feature: %v", err)
	}
}

// This annotation of kube-system rules out a downgrade, so the permission to patch namespaces is not enough. A request
// without Impersonate-User is an administrator's.
func TestOnlyAnAdministratorConfirmsAKubernetesVersion(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, nil)
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem}})
	s.Must(&rbacv1.ClusterRole{
		ObjectMeta: metav1.ObjectMeta{Name: "operator"},
		Rules:      []rbacv1.PolicyRule{{Verbs: []string{"patch"}, APIGroups: []string{""}, Resources: []string{"namespaces", "namespaces/status"}}},
	})
	s.Must(&rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "operator"},
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: "operator"},
		Subjects:   []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: "operator"}},
	})
	const path = "/api/v1/namespaces/kube-system"
	do := newRequester(t, s.HTTP())
	patch := `{"metadata":{"annotations":{"` + features.Annotation + `":"` + kubeversion.Latest.Feature() + `"}}}`
	for _, subresource := range []string{"", "/status"} {
		code, text := do(http.MethodPatch, path+subresource, patch, "Content-Type", mergePatch, "Impersonate-User", "operator")
		if code != http.StatusForbidden || !strings.Contains(text, "only a cluster administrator") {
			t.Errorf("the operator patches %s: %d %s", path+subresource, code, text)
		}
	}
	if code, text := do(http.MethodPatch, path, patch, "Content-Type", mergePatch); code != http.StatusOK {
		t.Fatalf("the administrator confirms: %d %s", code, text)
	}
	if code, text := do(http.MethodPatch, path, patch, "Content-Type", mergePatch, "Impersonate-User", "operator"); code != http.StatusOK {
		t.Errorf("the operator repeats the confirmed value: %d %s", code, text)
	}
}
