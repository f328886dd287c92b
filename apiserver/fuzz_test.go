//go:build !race

// A fuzz target looks for its corpus by absolute path, so Go's test cache would run the
// whole package again in every clone, which takes minutes with the race detector.

package apiserver_test

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

// No patch may cause a server error. kind indexes patchTypes (badpatch_test.go): 0 is a JSON patch, 1 a merge patch, 2
// a strategic merge patch and 3 a server-side apply. The pod's only container is main.
func FuzzPatches(f *testing.F) {
	s := apiservertest.Start(f, echo{})
	s.Must(pod("p"))
	h := s.API.Handler(nil)
	kinds := patchTypes
	f.Add(byte(0), "", []byte(`[{"op":"add","path":"/spec/containers/0/env/-","value":{"name":"a"}},{"op":"move","from":"/spec","path":"/spec/x"},{"op":"copy","from":"","path":"/metadata/labels/a~1b"}]`))
	f.Add(byte(0), "", []byte(`[{"op":"test","path":"/spec/containers/-1","value":null},{"op":"remove","path":"/metadata/labels"},{"op":"replace","path":"","value":{}}]`))
	f.Add(byte(1), "status", []byte(`{"metadata":{"labels":null,"managedFields":[{}]},"status":{"containerStatuses":[{}]}}`))
	f.Add(byte(2), "", []byte(`{"spec":{"containers":[{"name":"main","$patch":"delete"}],"$setElementOrder/containers":[{"name":"x"}],"$retainKeys":["a"],"$deleteFromPrimitiveList/x":[1]}}`))
	f.Add(byte(3), "", []byte("apiVersion: v1\nkind: Pod\nmetadata: {name: p, managedFields: []}\nspec: {containers: [{name: main, ports: [{containerPort: 1}, {containerPort: 1}]}]}\n"))
	f.Add(byte(3), "status", []byte("apiVersion: v1\nkind: Pod\nmetadata: {name: p}\nstatus: {conditions: [{type: a}, {type: a}], podIPs: [{ip: x}]}\n"))
	for _, c := range malformedPatches {
		f.Add(c.kind, "", []byte(c.patch))
	}
	f.Fuzz(func(t *testing.T, kind byte, sub string, patch []byte) {
		path := "/api/v1/namespaces/default/pods/p"
		if sub == "status" {
			path += "/status"
		}
		code, text := callHandler(h, http.MethodPatch, path+"?dryRun=All&fieldManager=fuzz", string(kinds[int(kind)%len(kinds)]), patch)
		if code >= 500 {
			t.Errorf("unexpected response %d %s", code, text)
		}
	})
}

// No list options may cause a server error, except for the 504 that reports a future resourceVersion.
func FuzzSelectors(f *testing.F) {
	s := apiservertest.Start(f, echo{})
	s.Must(pod("p"))
	h := s.API.Handler(nil)
	f.Add("app=p", "metadata.name=p", "", "", "")
	f.Add("a in (b, c),!d,e!=f,g>1", "spec.nodeName!=,status.phase=x\\,y", "10", "0", "NotOlderThan")
	f.Add("x notin ()", "=", "-1", "18446744073709551616", "Exact")
	f.Fuzz(func(t *testing.T, labels, fields, limit, version, match string) {
		q := url.Values{}
		for name, value := range map[string]string{"labelSelector": labels, "fieldSelector": fields, "limit": limit, "resourceVersion": version, "resourceVersionMatch": match} {
			if value != "" {
				q.Set(name, value)
			}
		}
		if len(version) > 4 {
			q.Del("resourceVersion") // the server would wait for a future version
		}
		code, text := callHandler(h, http.MethodGet, "/api/v1/pods?"+q.Encode(), "", nil)
		if code >= 500 && code != http.StatusGatewayTimeout {
			t.Errorf("unexpected response %d %s", code, text)
		}
	})
}

// No continue token may cause a server error. The seeds are JSON in base64: one has the version -1 and control
// characters in its start key, and the other starts at "../../".
func FuzzContinue(f *testing.F) {
	s := apiservertest.Start(f, echo{})
	s.Must(pod("p"))
	h := s.API.Handler(nil)
	f.Add("eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6LTEsInN0YXJ0IjoiZGVmYXVsdFx0cFx1MDAwMCJ9")
	f.Add("eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6Miwic3RhcnQiOiIuLi8uLi8ifQ")
	f.Fuzz(func(t *testing.T, token string) {
		code, text := callHandler(h, http.MethodGet, "/api/v1/pods?limit=1&continue="+url.QueryEscape(token), "", nil)
		if code >= 500 {
			t.Errorf("unexpected response %d %s", code, text)
		}
	})
}

// Any path, with any method. None may cause a panic, which the server reports as "hit a bug".
func FuzzPaths(f *testing.F) {
	s := apiservertest.Start(f, echo{})
	s.Must(pod("p"))
	h := s.API.Handler(nil)
	f.Add("GET", "/api/v1/namespaces/default/pods/p/log?tailLines=x&sinceTime=y&container=%00")
	f.Add("DELETE", "/api/v1/namespaces/default/pods?propagationPolicy=x&gracePeriodSeconds=y&dryRun=z")
	f.Add("POST", "/api/v1/namespaces//pods/../p/exec?command=&stdin=1")
	f.Add("PATCH", "/apis/metrics.k8s.io/v1beta1/nodes//%2f?timeout=-1s")
	f.Add("OPTIONS", "/openapi/v3/api/v1?hash=x")
	f.Fuzz(func(t *testing.T, method, path string) {
		r, err := http.NewRequest(method, path, nil)
		if err != nil || !strings.HasPrefix(path, "/") || r.URL.Query().Has("watch") || strings.Contains(path, "/watch/") {
			return
		}
		r.RequestURI, r.Body = path, http.NoBody
		if v := r.URL.Query().Get("resourceVersion"); len(v) > 1 {
			return // the server would wait for a future version
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if strings.Contains(w.Body.String(), "hit a bug") {
			t.Errorf("%s %s: unexpected response %d %s", method, path, w.Code, w.Body)
		}
	})
}

// No body of a create may cause a server error.
func FuzzBodies(f *testing.F) {
	s := apiservertest.Start(f, echo{})
	c := s.HTTP()
	f.Add("pods", "application/json", []byte(`{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a"},"spec":{"containers":[{"name":"a","image":"b"}]}}`))
	f.Add("configmaps", "application/yaml", []byte("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {a: &x b, c: *x}\n"))
	f.Add("replicationcontrollers", "application/vnd.kubernetes.protobuf", []byte("k8s\x00\n\x0f\n\x02v1\x12\tConfigMap\x12\x00"))
	f.Add("events", "application/json", []byte(`{"kind":"Event"}`))
	f.Add("secrets", "application/json", []byte(`[[[[`))
	f.Fuzz(func(t *testing.T, resource, contentType string, body []byte) {
		switch resource {
		case "pods", "configmaps", "replicationcontrollers", "events", "secrets":
		default:
			return
		}
		if !strings.HasPrefix(contentType, "application/") || strings.ContainsFunc(contentType, func(r rune) bool { return r < ' ' || r > '~' }) {
			return
		}
		resp, text, _ := send(t, c, http.MethodPost, "/api/v1/namespaces/default/"+resource+"?dryRun=All", map[string]string{"Content-Type": contentType}, bytes.NewReader(body))
		if resp.StatusCode >= http.StatusInternalServerError {
			t.Errorf("unexpected response %d %s", resp.StatusCode, text)
		}
	})
}
