package apiserver_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestOnlyAnAdministratorRecordsAHostPath(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	s.Must(&rbacv1.ClusterRole{
		ObjectMeta: metav1.ObjectMeta{Name: "volumes"},
		Rules:      []rbacv1.PolicyRule{{Verbs: []string{"create", "patch"}, APIGroups: []string{""}, Resources: []string{"persistentvolumes", "persistentvolumes/status"}}},
	})
	s.Must(&rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "volumes"},
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: "volumes"},
		Subjects:   []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: "operator"}},
	})
	record := persistent.NewHostPathRecord(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "1"}}, persistent.HostPathName("shop", "db"), "n1")
	persistent.SetHostPath(record, &persistent.HostPath{Base: "/srv/shop", Path: "db"})
	const volumes = "/api/v1/persistentvolumes"
	do, body := newRequester(t, s.HTTP()), string(must.Get(json.Marshal(record))(t))
	expectRefusal := func(method, path, body string, headers ...string) {
		t.Helper()
		if code, text := do(method, path, body, append(headers, "Impersonate-User", "operator")...); code != http.StatusForbidden || !strings.Contains(text, "only a cluster administrator") {
			t.Errorf("%s %s: got %d %s, want a refusal", method, path, code, text)
		}
	}
	expectRefusal(http.MethodPost, volumes, body)
	if code, text := do(http.MethodPost, volumes, body); code != http.StatusCreated {
		t.Fatalf("an administrator creates the record: %d %s", code, text)
	}
	for _, subresource := range []string{"", "/status"} {
		for _, annotation := range []string{persistent.HostPathAnnotation, persistent.RequestAnnotation} {
			expectRefusal(http.MethodPatch, volumes+"/"+record.Name+subresource, `{"metadata":{"annotations":{"`+annotation+`":"{}"}}}`, "Content-Type", mergePatch)
		}
	}
}
