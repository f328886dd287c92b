package apiserver_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// requester sends a request with a JSON body, and returns the status code and the body followed by any warnings.
// header lists names and values in turn.
type requester func(method, path, body string, header ...string) (code int, text string)

func newRequester(t *testing.T, c *http.Client) requester {
	return func(method, path, body string, header ...string) (int, string) {
		t.Helper()
		with := map[string]string{"Content-Type": "application/json"}
		for i := 0; i+1 < len(header); i += 2 {
			with[header[i]] = header[i+1]
		}
		resp, text, _ := send(t, c, method, path, with, strings.NewReader(body))
		return resp.StatusCode, text + strings.Join(resp.Header.Values("Warning"), "\n")
	}
}

const mergePatch = "application/merge-patch+json"

// podJSON returns a pod. container has further fields for its container, each with a leading comma.
func podJSON(name, container string) string {
	return fmt.Sprintf(`{"apiVersion":"v1","kind":"Pod","metadata":{"name":%q},"spec":{"containers":[{"name":"c","image":"x"%s}]}}`, name, container)
}

func TestPodSecurityFollowsNamespaceLabels(t *testing.T) {
	t.Parallel()
	const (
		pods       = "/api/v1/namespaces/default/pods"
		namespace  = "/api/v1/namespaces/default"
		privileged = `,"securityContext":{"privileged":true}`
		violation  = `violates PodSecurity \"baseline:latest\": privileged (container \"c\" must not set securityContext.privileged=true)`
	)
	s := startAPIServer(t)
	do := newRequester(t, s.HTTP())
	expect := func(what string, wantCode int, want string) func(int, string) {
		return func(code int, text string) {
			t.Helper()
			if code != wantCode || !strings.Contains(text, want) {
				t.Errorf("%s: %d %s\nwant %d %s", what, code, text, wantCode, want)
			}
		}
	}
	expect("without a label", http.StatusCreated, `"privileged":true`)(do(http.MethodPost, pods, podJSON("first", privileged), "Idempotency-Key", "k"))
	expect("a level that does not exist", http.StatusUnprocessableEntity, "pod-security.kubernetes.io/enforce")(
		do(http.MethodPatch, namespace, `{"metadata":{"labels":{"pod-security.kubernetes.io/enforce":"safe"}}}`, "Content-Type", mergePatch))
	expect("adding the labels", http.StatusOK, `existing pods in namespace \"default\" violate the new PodSecurity enforce level`)(
		do(http.MethodPatch, namespace, `{"metadata":{"labels":{"pod-security.kubernetes.io/enforce":"baseline","pod-security.kubernetes.io/warn":"restricted"}}}`, "Content-Type", mergePatch))

	expect("a new privileged pod", http.StatusForbidden, violation)(do(http.MethodPost, pods, podJSON("second", privileged)))
	expect("a dry run", http.StatusForbidden, violation)(do(http.MethodPost, pods+"?dryRun=All", podJSON("second", privileged)))
	// A repeated Idempotency-Key returns the first result without admission, so the new level does not reject it.
	expect("a retry of the first create", http.StatusCreated, `"first"`)(do(http.MethodPost, pods, podJSON("first", privileged), "Idempotency-Key", "k"))
	expect("another image for the first", http.StatusForbidden, violation)(
		do(http.MethodPatch, pods+"/first", `{"spec":{"containers":[{"name":"c","image":"y"}]}}`, "Content-Type", "application/strategic-merge-patch+json"))
	expect("a label for the first", http.StatusOK, "")(do(http.MethodPatch, pods+"/first", `{"metadata":{"labels":{"a":"b"}}}`, "Content-Type", mergePatch))
	expect("an unprivileged pod", http.StatusCreated, `would violate PodSecurity \"restricted:latest\"`)(do(http.MethodPost, pods, podJSON("plain", "")))
	expect("an ephemeral container", http.StatusForbidden, `container \"debug\" must not set securityContext.privileged=true`)(
		do(http.MethodPatch, pods+"/plain/ephemeralcontainers", `{"spec":{"ephemeralContainers":[{"name":"debug","image":"x"`+privileged+`}]}}`, "Content-Type", "application/strategic-merge-patch+json"))
	expect("a controller's template", http.StatusCreated, `would violate PodSecurity \"restricted:latest\"`)(
		do(http.MethodPost, "/apis/apps/v1/namespaces/default/deployments", `{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":"web"},"spec":{"selector":{"matchLabels":{"a":"b"}},
			"template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"x"`+privileged+`}]}}}}`))
}
