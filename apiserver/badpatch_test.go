package apiserver_test

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

// callHandler calls h directly and returns its response.
func callHandler(h http.Handler, method, path, contentType string, body []byte) (code int, text string) {
	r := httptest.NewRequest(method, path, bytes.NewReader(body))
	r.Header.Set("Content-Type", contentType)
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	data, _ := io.ReadAll(w.Body)
	return w.Code, string(data)
}

var patchTypes = []types.PatchType{types.JSONPatchType, types.MergePatchType, types.StrategicMergePatchType, types.ApplyYAMLPatchType}

// malformedPatches make Kubernetes' code panic or respond with 500. Kind 0 is a JSON patch, 2 a strategic merge patch,
// and 3 a server-side apply. They are sent to the pod p, whose only container is main.
var malformedPatches = []struct {
	kind    byte // in patchTypes
	patch   string
	wantErr string
}{
	{0, `[{"op":"replace","path":""}]`, "it causes a panic in Kubernetes' patch code"},
	{2, `{"spec":{"containers":[{"name":{},"image":"x"}]}}`, "the patch cannot be applied"},
	{2, `{"spec":{"containers":[["x"]]}}`, "the patch cannot be applied"},
	{3, `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p"},"spec":{"dnsPolicy":[],"x":1}}`, ".spec.x: field not declared in schema"},
	{3, `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p"},"spec":{"containers":[{"name":"main"},{"name":"main"}]}}`, `duplicate entries for key [name=\"main\"]`},
	{3, `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p","resourceVersion":"x"}}`, "the patch cannot be applied"},
	{3, `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p","creationTimestamp":"2020"}}`, "cannot parse"},
}

func TestAMalformedPatchIsABadRequest(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, echo{})
	s.Must(pod("p"))
	h := s.API.Handler(nil)
	for _, c := range malformedPatches {
		for _, dry := range []string{"", "&dryRun=All"} {
			code, text := callHandler(h, http.MethodPatch, "/api/v1/namespaces/default/pods/p?fieldManager=test"+dry, string(patchTypes[c.kind]), []byte(c.patch))
			if code != http.StatusBadRequest || !strings.Contains(text, "the patch cannot be applied: ") || !strings.Contains(text, c.wantErr) {
				t.Errorf("%s: unexpected response %d %s", c.patch, code, text)
			}
		}
	}
}
