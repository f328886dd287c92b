package apiserver_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	hooksv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/podrestart"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
)

// restartFixture is an API server with the pods web and db, whose container c is reported as running.
type restartFixture struct {
	*apiservertest.Server
	t *testing.T
}

func newRestartFixture(t *testing.T) restartFixture {
	f := restartFixture{startAPIServer(t), t}
	const status = `{"status":{"containerStatuses":[{"name":"c","containerID":"containerd://1","state":{"running":{}}}]}}`
	for _, name := range []string{"web", "db"} {
		f.expect(http.StatusCreated, "", http.MethodPost, "pods", podJSON(name, ""))
		f.expect(http.StatusOK, "", http.MethodPatch, "pods/"+name+"/status", status, "Content-Type", mergePatch)
	}
	return f
}

// expect sends a request to a path in the namespace default.
func (f restartFixture) expect(wantCode int, wantText, method, path, body string, header ...string) {
	f.t.Helper()
	code, text := newRequester(f.t, f.HTTP())(method, "/api/v1/namespaces/default/"+path, body, header...)
	if code != wantCode || !strings.Contains(text, wantText) {
		f.t.Errorf("%s %s %s %q: got %d %s, want %d with %q", method, path, body, header, code, text, wantCode, wantText)
	}
}

func (f restartFixture) pod(name string) *corev1.Pod {
	return must.Get(f.Client("").CoreV1().Pods("default").Get(f.t.Context(), name, metav1.GetOptions{}))(f.t)
}

func (f restartFixture) expectRequests(name string, want int64) {
	f.t.Helper()
	if got := podrestart.RecordOf(f.pod(name)).Serial; got != want {
		f.t.Errorf("pod %s has %d restart requests, want %d", name, got, want)
	}
}

func TestARestartNeedsPermissionToDeleteThatPod(t *testing.T) {
	t.Parallel()
	f := newRestartFixture(t)
	for name, rule := range map[string]rbacv1.PolicyRule{
		"writer":  {APIGroups: []string{""}, Resources: []string{"*"}, Verbs: []string{"get", "create", "update", "patch"}},
		"deleter": {APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"delete"}, ResourceNames: []string{"web"}},
	} {
		f.Must(&rbacv1.Role{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Rules: []rbacv1.PolicyRule{rule}})
		f.Must(roleBinding("Role", name, name))
	}
	f.expect(http.StatusForbidden, "cannot delete", http.MethodPost, "pods/web/restart", "", "Impersonate-User", "writer")
	f.expect(http.StatusBadRequest, "slash", http.MethodPost, "pods/web%2Fstatus/restart", "", "Impersonate-User", "writer")
	f.expect(http.StatusForbidden, "cannot delete", http.MethodPost, "pods/db/restart", "", "Impersonate-User", "deleter")
	f.expect(http.StatusOK, `"restartCount":1`, http.MethodPost, "pods/web/restart", "", "Impersonate-User", "deleter")

	// No other write changes the record.
	for _, name := range []string{"web", "db"} {
		edited := podrestart.Record{UID: f.pod(name).UID, Serial: 9}
		metadata := fmt.Sprintf(`"metadata":{"name":%q,"annotations":{%q:%q}}`, name, podrestart.Annotation, edited.Annotation())
		f.expect(http.StatusOK, "", http.MethodPatch, "pods/"+name, "{"+metadata+"}", "Content-Type", mergePatch)
		f.expect(http.StatusOK, "", http.MethodPatch, "pods/"+name+"/status", "{"+metadata+"}", "Content-Type", mergePatch)
		f.expect(http.StatusCreated, "", http.MethodPost, "pods/"+name+"/binding", "{"+metadata+`,"target":{"name":"n1"}}`)
	}
	f.expect(http.StatusOK, "", http.MethodPatch, "pods/web", `{"metadata":{"annotations":null}}`, "Content-Type", mergePatch)
	f.expectRequests("web", 1)
	f.expectRequests("db", 0)
}

func TestAPolicyAgainstDeletionForbidsARestart(t *testing.T) {
	t.Parallel()
	f := newRestartFixture(t)
	policies := f.Client("").AdmissionregistrationV1()
	deletions := hooksv1.RuleWithOperations{
		Operations: []hooksv1.OperationType{hooksv1.Delete},
		Rule:       hooksv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{"pods"}},
	}
	must.Get(policies.ValidatingAdmissionPolicies().Create(t.Context(), &hooksv1.ValidatingAdmissionPolicy{
		ObjectMeta: metav1.ObjectMeta{Name: "p"},
		Spec: hooksv1.ValidatingAdmissionPolicySpec{
			MatchConstraints: &hooksv1.MatchResources{ResourceRules: []hooksv1.NamedRuleWithOperations{{RuleWithOperations: deletions}}},
			Validations:      []hooksv1.Validation{{Expression: "oldObject.metadata.name != 'db'", Message: "db is protected"}},
		},
	}, createOptions))(t)
	must.Get(policies.ValidatingAdmissionPolicyBindings().Create(t.Context(), &hooksv1.ValidatingAdmissionPolicyBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "p"},
		Spec:       hooksv1.ValidatingAdmissionPolicyBindingSpec{PolicyName: "p", ValidationActions: []hooksv1.ValidationAction{hooksv1.Deny}},
	}, createOptions))(t)
	pods := f.Client("").CoreV1().Pods("default")
	must.Eventually(t, time.Minute, "the policy is in effect", func() bool {
		err := pods.Delete(t.Context(), "db", metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}})
		return err != nil && strings.Contains(err.Error(), "db is protected")
	})
	f.expect(http.StatusUnprocessableEntity, "db is protected", http.MethodPost, "pods/db/restart", "")
	f.expect(http.StatusOK, "", http.MethodPost, "pods/web/restart", "")
	f.expectRequests("db", 0)
}

func TestRestartRequestsThatChangeNothing(t *testing.T) {
	t.Parallel()
	f := newRestartFixture(t)
	f.expect(http.StatusOK, "", http.MethodPost, "pods/web/restart?dryRun=All", "")
	f.expect(http.StatusNotFound, "not found", http.MethodPost, "pods/missing/restart", "")
	f.expect(http.StatusBadRequest, "pod web has c", http.MethodPost, "pods/web/restart", `{"container":"x"}`)
	f.expect(http.StatusBadRequest, "unknown field", http.MethodPost, "pods/web/restart", `{"containers":["c"]}`)
	f.expect(http.StatusConflict, "was replaced", http.MethodPost, "pods/web/restart", `{"uid":"other"}`)
	f.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "old"}, Status: corev1.NodeStatus{
		NodeInfo: corev1.NodeSystemInfo{KubeletVersion: "v1.37.2+troupe.v0.1.0"}, DeclaredFeatures: []string{"Troupe/ingress"},
	}})
	f.expect(http.StatusForbidden, "node old does not support restarting pods in place", http.MethodPost, "pods/web/restart", "")
	f.expectRequests("web", 0)
}

func TestTheBackOffCapMustBeADuration(t *testing.T) {
	t.Parallel()
	f := newRestartFixture(t)
	for value, code := range map[string]int{"5s": http.StatusOK, "5": http.StatusUnprocessableEntity, "-1s": http.StatusUnprocessableEntity} {
		patch := fmt.Sprintf(`{"metadata":{"annotations":{%q:%q}}}`, podrestart.MaxBackoffAnnotation, value)
		f.expect(code, podrestart.MaxBackoffAnnotation, http.MethodPatch, "pods/web", patch, "Content-Type", mergePatch)
	}
}
