package apiserver_test

import (
	"net/http"
	"strings"
	"testing"
)

// The body has 11 kB but expands to 4 MB, above the limit of 3 MiB. Every path that parses YAML must reject it.
func TestYAMLAliasesCannotExceedTheBodyLimit(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	s.Must(configMap("a"))
	applyCRD(t, s, crontabs)
	const (
		custom = "/apis/stable.example.com/v1/namespaces/default/crontabs"
		apply  = "application/apply-patch+yaml"
	)
	// custom is the collection of the CRD crontabs. do takes header names and values after the body.
	do := newRequester(t, s.HTTP())
	large := "x: &x " + strings.Repeat("x", 10_000) + "\nz: [" + strings.Repeat("*x,", 400) + "]\n"
	for _, c := range []struct{ method, path, contentType string }{
		{http.MethodPost, configMapsPath, "application/yaml"},
		{http.MethodPost, configMapsPath, "Application/YAML; charset=utf-8"},
		{http.MethodPut, configMapsPath + "/a", "application/yaml"},
		{http.MethodDelete, configMapsPath + "/a", "application/yaml"},
		{http.MethodDelete, configMapsPath, "application/yaml"},
		{http.MethodPatch, configMapsPath + "/a?fieldManager=test", apply},
		{http.MethodPatch, configMapsPath + "/a", mergePatch},
		{http.MethodPost, custom, "application/yaml"},
		{http.MethodPatch, custom + "/a?fieldManager=test", apply},
		{http.MethodPost, "/apis/authentication.k8s.io/v1/selfsubjectreviews", "application/yaml"},
	} {
		if code, text := do(c.method, c.path, large, "Content-Type", c.contentType); code != http.StatusRequestEntityTooLarge || !strings.Contains(text, "aliases") {
			t.Errorf("%s %s as %s: %d %.200s", c.method, c.path, c.contentType, code, text)
		}
	}
	small := "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: b, labels: &l {app: web}}\ndata: *l\n"
	if code, text := do(http.MethodPost, configMapsPath, small, "Content-Type", "application/yaml"); code != http.StatusCreated || !strings.Contains(text, `"data":{"app":"web"}`) {
		t.Errorf("ordinary aliases: %d %s", code, text)
	}
}

// Every authenticated user can send these requests, even without a role. Their limit is therefore 64 KiB
// (maxSelfReview).
func TestSelfReviewsHaveASmallBodyLimit(t *testing.T) {
	t.Parallel()
	body := `{"spec":{"nonResourceAttributes":{"verb":"get","path":"/` + strings.Repeat("x", 100_000) + `"}}}`
	code, text := newRequester(t, startAPIServer(t).HTTP())(http.MethodPost, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", body)
	if code != http.StatusRequestEntityTooLarge {
		t.Errorf("unexpected response %d %.200s", code, text)
	}
}
