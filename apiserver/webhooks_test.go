package apiserver_test

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	hooksv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
)

// startWebhookServer starts a webhook server whose behaviour depends on the request path.
func startWebhookServer(t *testing.T) (url string, ca []byte) {
	t.Helper()
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		review := admissionv1.AdmissionReview{}
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		review.Response = &admissionv1.AdmissionResponse{UID: review.Request.UID, Allowed: true}
		switch r.URL.Path {
		case "/label":
			review.Response.PatchType = new(admissionv1.PatchTypeJSONPatch)
			review.Response.Patch = []byte(`[{"op":"add","path":"/metadata/labels","value":{"by":"webhook"}}]`)
		case "/privileged":
			review.Response.PatchType = new(admissionv1.PatchTypeJSONPatch)
			review.Response.Patch = []byte(`[{"op":"add","path":"/spec/containers/0/securityContext","value":{"privileged":true}}]`)
		case "/refuse":
			review.Response.Allowed = false
			review.Response.Result = &metav1.Status{Message: review.Request.UserInfo.Username + " may not"}
		case "/sleep":
			<-r.Context().Done()
			panic(http.ErrAbortHandler) // a response could still reach the caller while it closes the connection
		}
		_ = json.NewEncoder(w).Encode(review)
	}))
	t.Cleanup(s.Close)
	return s.URL, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
}

// Each validating webhook matches only the pod of its name. /sleep outlasts the timeout of 1 second, so the
// failurePolicy decides. The test's client is the user root.
func TestAdmissionWebhooksAreCalled(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.Client("")
	url, ca := startWebhookServer(t)
	clientConfig := func(path string) hooksv1.WebhookClientConfig {
		return hooksv1.WebhookClientConfig{URL: new(url + path), CABundle: ca}
	}
	pods := []hooksv1.RuleWithOperations{{
		Operations: []hooksv1.OperationType{hooksv1.Create},
		Rule:       hooksv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{"pods"}},
	}}
	must.Get(c.AdmissionregistrationV1().MutatingWebhookConfigurations().Create(t.Context(), &hooksv1.MutatingWebhookConfiguration{
		ObjectMeta: metav1.ObjectMeta{Name: "labels"},
		Webhooks: []hooksv1.MutatingWebhook{{
			Name: "label.example.com", ClientConfig: clientConfig("/label"), Rules: pods, SideEffects: new(hooksv1.SideEffectClassNone), AdmissionReviewVersions: []string{"v1"},
		}},
	}, createOptions))(t)
	webhookForPod := func(name string, path string, policy hooksv1.FailurePolicyType) hooksv1.ValidatingWebhook {
		timeoutSeconds := int32(30)
		if path == "/sleep" {
			timeoutSeconds = 1
		}
		return hooksv1.ValidatingWebhook{
			Name: name + ".example.com", ClientConfig: clientConfig(path), Rules: pods, SideEffects: new(hooksv1.SideEffectClassNone), AdmissionReviewVersions: []string{"v1"},
			FailurePolicy: &policy, TimeoutSeconds: &timeoutSeconds,
			MatchConditions: []hooksv1.MatchCondition{{Name: "name", Expression: fmt.Sprintf("object.metadata.name == %q", name)}},
		}
	}
	must.Get(c.AdmissionregistrationV1().ValidatingWebhookConfigurations().Create(t.Context(), &hooksv1.ValidatingWebhookConfiguration{
		ObjectMeta: metav1.ObjectMeta{Name: "names"},
		Webhooks:   []hooksv1.ValidatingWebhook{webhookForPod("refused", "/refuse", hooksv1.Fail), webhookForPod("late", "/sleep", hooksv1.Fail), webhookForPod("ignored", "/sleep", hooksv1.Ignore)},
	}, createOptions))(t)
	for name, wantErr := range map[string]string{
		"free": "", "ignored": "",
		"refused": `admission webhook "refused.example.com" denied the request: root may not`,
		"late":    `failed calling webhook "late.example.com"`,
	} {
		p, err := c.CoreV1().Pods("default").Create(t.Context(), pod(name), createOptions)
		switch {
		case wantErr == "" && (err != nil || p.Labels["by"] != "webhook"):
			t.Errorf("%s: %v, labels %v", name, err, p.Labels)
		case wantErr != "" && (err == nil || !strings.Contains(err.Error(), wantErr)):
			t.Errorf("%s: %v, want %s", name, err, wantErr)
		}
	}
}

func TestPoliciesInCEL(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	hooks := s.Client("").AdmissionregistrationV1()
	match := &hooksv1.MatchResources{ResourceRules: []hooksv1.NamedRuleWithOperations{{RuleWithOperations: hooksv1.RuleWithOperations{
		Operations: []hooksv1.OperationType{hooksv1.Create},
		Rule:       hooksv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{"configmaps"}},
	}}}}
	must.Get(hooks.ValidatingAdmissionPolicies().Create(t.Context(), &hooksv1.ValidatingAdmissionPolicy{
		ObjectMeta: metav1.ObjectMeta{Name: "p"},
		Spec: hooksv1.ValidatingAdmissionPolicySpec{MatchConstraints: match, Validations: []hooksv1.Validation{{
			Expression: "!has(object.data) || !('password' in object.data)", Message: "put it into a Secret",
		}}},
	}, createOptions))(t)
	must.Get(hooks.ValidatingAdmissionPolicyBindings().Create(t.Context(), &hooksv1.ValidatingAdmissionPolicyBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "p"},
		Spec:       hooksv1.ValidatingAdmissionPolicyBindingSpec{PolicyName: "p", ValidationActions: []hooksv1.ValidationAction{hooksv1.Deny}},
	}, createOptions))(t)
	must.Get(hooks.MutatingAdmissionPolicies().Create(t.Context(), &hooksv1.MutatingAdmissionPolicy{
		ObjectMeta: metav1.ObjectMeta{Name: "m"},
		Spec: hooksv1.MutatingAdmissionPolicySpec{MatchConstraints: match, ReinvocationPolicy: hooksv1.NeverReinvocationPolicy, Mutations: []hooksv1.Mutation{{
			PatchType:          hooksv1.PatchTypeApplyConfiguration,
			ApplyConfiguration: &hooksv1.ApplyConfiguration{Expression: `Object{metadata: Object.metadata{labels: {"by": "policy"}}}`},
		}}},
	}, createOptions))(t)
	must.Get(hooks.MutatingAdmissionPolicyBindings().Create(t.Context(), &hooksv1.MutatingAdmissionPolicyBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "m"}, Spec: hooksv1.MutatingAdmissionPolicyBindingSpec{PolicyName: "m"},
	}, createOptions))(t)
	maps := s.Client("").CoreV1().ConfigMaps("default")
	dry := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) { // a policy takes effect within about a second
		secret, refused := maps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "a"}, Data: map[string]string{"password": "x"}}, dry)
		open, err := maps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "a"}}, dry)
		if apierrors.IsInvalid(refused) && strings.Contains(refused.Error(), "put it into a Secret") && err == nil && open.Labels["by"] == "policy" {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the policies had no effect: invalid ConfigMap %v, %v; valid ConfigMap %v, %v", secret, refused, open, err)
		}
	}
}

// denyingPolicy returns the manifests of an admission policy that denies an operation on a resource.
func denyingPolicy(operation, resource string) string {
	return fmt.Sprintf(`apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: deny}
spec:
  matchConstraints: {resourceRules: [{operations: [%q], apiGroups: ["*"], apiVersions: ["*"], resources: [%q]}]}
  validations: [{expression: "false"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: deny}
spec: {policyName: deny, validationActions: [Deny]}
`, operation, resource)
}

// As in Kubernetes, an unreachable webhook for pods/* blocks attach, but not logs.
func TestAdmissionDoesNotInterceptLogs(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.Client("")
	must.Get(c.CoreV1().Pods("default").Create(t.Context(), pod("a"), createOptions))(t)
	bind(t, s, c, "a", "n1")
	for _, kind := range []string{"Validating", "Mutating"} {
		expectKubectl(t, s, `apiVersion: admissionregistration.k8s.io/v1
kind: `+kind+`WebhookConfiguration
metadata: {name: deny}
webhooks:
- name: deny.example.com
  clientConfig: {service: {namespace: default, name: missing}}
  rules: [{operations: ["*"], apiGroups: [""], apiVersions: [v1], resources: [pods/*]}]
  sideEffects: None
  admissionReviewVersions: [v1]
`, "create", "created")
		get(t, s.HTTP(), "/api/v1/namespaces/default/pods/a/attach?stdout=true", "*/*", http.StatusInternalServerError)
		get(t, s.HTTP(), "/api/v1/namespaces/default/pods/a/log", "*/*", http.StatusOK)
	}
}

// A policy or webhook that blocks every create must not break authentication and authorization reviews.
func TestAdmissionDoesNotInterceptReviews(t *testing.T) {
	t.Parallel()
	const unreachableHook = `apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: deny}
webhooks:
- name: deny.example.com
  clientConfig: {service: {namespace: default, name: missing}}
  rules: [{operations: [CREATE], apiGroups: ["*"], apiVersions: ["*"], resources: ["*"]}]
  sideEffects: None
  admissionReviewVersions: [v1]
`
	const access = `"resourceAttributes": {"namespace": "default", "verb": "get", "resource": "pods"}`
	reviews := map[string]string{
		"authentication.k8s.io/v1/tokenreviews":                                `{"spec": {"token": "x"}}`,
		"authentication.k8s.io/v1/selfsubjectreviews":                          `{}`,
		"authorization.k8s.io/v1/subjectaccessreviews":                         `{"spec": {"user": "ann", ` + access + `}}`,
		"authorization.k8s.io/v1/namespaces/default/localsubjectaccessreviews": `{"spec": {"user": "ann", ` + access + `}}`,
		"authorization.k8s.io/v1/selfsubjectaccessreviews":                     `{"spec": {` + access + `}}`,
		"authorization.k8s.io/v1/selfsubjectrulesreviews":                      `{"spec": {"namespace": "default"}}`,
	}
	for name, manifest := range map[string]string{"policy": denyingPolicy("CREATE", "*"), "webhook": unreachableHook} {
		t.Run(name, func(t *testing.T) {
			s := startAPIServer(t)
			if out, failed := kubectl(t, s, manifest, "create"); failed {
				t.Fatal(out)
			}
			client := s.Client("").Discovery().RESTClient()
			post := func(path, body string) error {
				return client.Post().AbsPath(path).SetHeader("Content-Type", "application/json").Body([]byte(body)).Do(t.Context()).Error()
			}
			must.EventuallySucceed(t, time.Minute, "a ConfigMap is rejected", func() error {
				err := post("/api/v1/namespaces/default/configmaps", `{"metadata": {"name": "a"}}`)
				if err == nil || !strings.Contains(err.Error(), "deny") {
					return fmt.Errorf("got %v", err)
				}
				return nil
			})
			for path, body := range reviews {
				if err := post("/apis/"+path, body); err != nil {
					t.Errorf("%s: %v", path, err)
				}
			}
		})
	}
}
