package apiserver_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A backup hook is an annotation with a command that runs in the pod. Setting it on an existing pod equals exec, also
// through the status or a Binding. Creating a pod with a hook, or removing one, needs no such permission.
func TestAddingABackupHookNeedsExecPermission(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	for name, resources := range map[string][]string{
		"writer":   {"pods", "pods/status", "pods/binding", "bindings"},
		"operator": {"pods", "pods/status", "pods/binding", "bindings", "pods/exec"},
	} {
		s.Must(&rbacv1.Role{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
			Rules:      []rbacv1.PolicyRule{{Verbs: []string{"create", "patch"}, APIGroups: []string{""}, Resources: resources}},
		})
		s.Must(roleBinding("Role", name, name))
	}
	const (
		patch   = `{"metadata":{"annotations":{%s}}}`
		binding = `{"metadata":{"name":"NAME","annotations":{%s}},"target":{"name":"n1"}}`
	)
	// do takes the method, path and body, and then header names and values. podJSON has one container, named c.
	do := newRequester(t, s.HTTP())
	for i, c := range []struct {
		path, body, annotations string
		needsExec               bool
	}{
		{"pods/NAME", patch, `"troupe.sh/before-backup":"env"`, true},
		{"pods/NAME", patch, `"troupe.sh/after-backup":"env"`, true},
		{"pods/NAME", patch, `"troupe.sh/backup-container":"c"`, true},
		{"pods/NAME/status", patch, `"troupe.sh/after-backup":"env"`, true},
		{"pods/NAME/binding", binding, `"troupe.sh/after-backup":"env"`, true},
		{"bindings", binding, `"troupe.sh/after-backup":"env"`, true},
		{"pods/NAME/binding", binding, `"other":"x"`, false},
		{"pods/NAME", patch, `"other":"x"`, false},
		{"pods/NAME", patch, `"troupe.sh/before-backup":null`, false},
	} {
		for _, user := range []string{"writer", "operator"} {
			const namespace = "/api/v1/namespaces/default/"
			name := fmt.Sprint(user, i)
			hooked := strings.Replace(podJSON(name, ""), `"metadata":{`, `"metadata":{"annotations":{"troupe.sh/before-backup":"sync"},`, 1)
			if code, text := do(http.MethodPost, namespace+"pods", hooked, "Impersonate-User", user); code != http.StatusCreated {
				t.Fatalf("%s creates a pod with a hook: %d %s", user, code, text)
			}
			method, contentType := http.MethodPatch, mergePatch
			if c.body == binding {
				method, contentType = http.MethodPost, "application/json"
			}
			named := strings.NewReplacer("NAME", name).Replace
			code, text := do(method, namespace+named(c.path), named(fmt.Sprintf(c.body, c.annotations)), "Impersonate-User", user, "Content-Type", contentType)
			forbidden := code == http.StatusForbidden && strings.Contains(text, "cannot create pods/exec")
			if want := c.needsExec && user == "writer"; forbidden != want || !want && code > http.StatusCreated {
				t.Errorf("%s writes %s to %s: %d %s", user, c.annotations, c.path, code, text)
			}
		}
	}
}
