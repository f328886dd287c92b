package apiserver_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/cbor"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/internal/must"
)

// send (http_test.go) takes headers and a body, defaults to JSON, and returns the response, its text and the decoded
// Status. s.Must stores an object directly, in the namespace default.

const configMapsPath = "/api/v1/namespaces/default/configmaps"

// CBOR is not enabled. JSON's null decodes to an empty object, which then fails validation, and the JSON decoder
// replaces invalid UTF-8 instead of rejecting it.
func TestBodiesOfEveryType(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.HTTP()
	asJSON := `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"generateName":"m-"},"data":{"a":"1"}}`
	var m corev1.ConfigMap
	if err := json.Unmarshal([]byte(asJSON), &m); err != nil {
		t.Fatal(err)
	}
	asProto := must.Get(api.Encode(&m))(t)
	asCBOR := must.Get(runtime.Encode(cbor.NewSerializer(kubescheme.Scheme, kubescheme.Scheme), &m))(t)
	for name, q := range map[string]struct {
		contentType, body string
		code              int
		wantErr           string
	}{
		"JSON":                          {"application/json", asJSON, http.StatusCreated, ""},
		"JSON with its charset":         {"application/json; charset=utf-8", asJSON, http.StatusCreated, ""},
		"no type is JSON":               {"", asJSON, http.StatusCreated, ""},
		"YAML":                          {"application/yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  generateName: m-\ndata:\n  a: '1'\n", http.StatusCreated, ""},
		"KYAML":                         {"application/yaml", "---\n{\n  apiVersion: \"v1\",\n  kind: \"ConfigMap\",\n  # a comment\n  metadata: {\n    generateName: \"m-\",\n  },\n  data: {\n    a: \"1\",\n  },\n}\n", http.StatusCreated, ""},
		"YAML that is JSON":             {"application/yaml", asJSON, http.StatusCreated, ""},
		"protobuf":                      {runtime.ContentTypeProtobuf, string(asProto), http.StatusCreated, ""},
		"CBOR":                          {runtime.ContentTypeCBOR, string(asCBOR), http.StatusUnsupportedMediaType, "accepted media types include: application/json, application/yaml, application/vnd.kubernetes.protobuf"},
		"XML":                           {"application/xml", "<a/>", http.StatusUnsupportedMediaType, "accepted media types include: application/json"},
		"a malformed type":              {";;;", asJSON, http.StatusUnsupportedMediaType, ""},
		"an empty body":                 {"application/json", "", http.StatusBadRequest, ""},
		"truncated JSON":                {"application/json", asJSON[:40], http.StatusBadRequest, "unexpected"},
		"two objects":                   {"application/json", asJSON + asJSON, http.StatusBadRequest, ""},
		"a list":                        {"application/json", "[" + asJSON + "]", http.StatusBadRequest, ""},
		"null":                          {"application/json", "null", http.StatusUnprocessableEntity, "name or generateName is required"},
		"no UTF-8":                      {"application/json", strings.Replace(asJSON, `"1"`, "\"\xff\xfe\"", 1), http.StatusCreated, ""},
		"a wrong type":                  {"application/json", strings.Replace(asJSON, `{"a":"1"}`, `["a"]`, 1), http.StatusBadRequest, "cannot unmarshal array into Go struct field ConfigMap.data"},
		"YAML with a tab":               {"application/yaml", "apiVersion: v1\nkind:\tConfigMap\n\tmetadata: x\n", http.StatusBadRequest, "found a tab character"},
		"YAML with a bomb":              {"application/yaml", bomb(), http.StatusRequestEntityTooLarge, "YAML aliases expand"},
		"deep JSON":                     {"application/json", strings.Replace(asJSON, `{"a":"1"}`, strings.Repeat(`{"a":`, 100000)+"1"+strings.Repeat("}", 100000), 1), http.StatusBadRequest, "exceeded max depth"},
		"deep YAML":                     {"application/yaml", "apiVersion: v1\nkind: ConfigMap\ndata: " + strings.Repeat("[", 20000), http.StatusBadRequest, ""},
		"protobuf cut short":            {runtime.ContentTypeProtobuf, string(asProto[:len(asProto)-3]), http.StatusBadRequest, ""},
		"protobuf without magic":        {runtime.ContentTypeProtobuf, asJSON, http.StatusBadRequest, "does not appear to be a protobuf message"},
		"another kind":                  {"application/json", strings.Replace(asJSON, "ConfigMap", "Secret", 1), http.StatusBadRequest, "Secret in version \"v1\" cannot be handled as a ConfigMap"},
		"no such kind":                  {"application/json", strings.Replace(asJSON, "ConfigMap", "Unicorn", 1), http.StatusBadRequest, `no kind "Unicorn" is registered for version "v1"`},
		"another version":               {"application/json", strings.Replace(asJSON, `"v1"`, `"v9"`, 1), http.StatusBadRequest, `no kind "ConfigMap" is registered for version "v9"`},
		"another namespace":             {"application/json", strings.Replace(asJSON, `"generateName":"m-"`, `"generateName":"m-","namespace":"other"`, 1), http.StatusBadRequest, "the namespace of the provided object does not match the namespace sent on the request"},
		"neither name nor generateName": {"application/json", strings.Replace(asJSON, `"generateName":"m-"`, ``, 1), http.StatusUnprocessableEntity, "name or generateName is required"},
	} {
		header := map[string]string{"Content-Type": q.contentType}
		resp, text, status := send(t, c, http.MethodPost, configMapsPath, header, strings.NewReader(q.body))
		if resp.StatusCode != q.code || !strings.Contains(status.Message, q.wantErr) || q.code >= 400 && status.Kind != "Status" {
			t.Errorf("%s: %d %.300s, want %d %s", name, resp.StatusCode, text, q.code, q.wantErr)
		}
	}
}

// Kubernetes' parser takes hours for one such number.
func TestAnUnsafeQuantityIsRejected(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	s.Must(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "p", Annotations: map[string]string{"n": "1e-2000000000"}}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "i"}}}})
	const overhead, pods = `{"spec":{"overhead":{"cpu":"1e-2000000000"}}}`, "/api/v1/namespaces/default/pods"
	for contentType, q := range map[string]struct {
		method, path, body string
		code               int
	}{
		"application/json":                       {http.MethodPost, pods, overhead, http.StatusBadRequest},
		"application/merge-patch+json":           {http.MethodPatch, pods + "/p", overhead, http.StatusBadRequest},
		"application/strategic-merge-patch+json": {http.MethodPatch, pods + "/p", overhead, http.StatusBadRequest},
		"application/apply-patch+yaml":           {http.MethodPatch, pods + "/p?fieldManager=m", overhead, http.StatusBadRequest},
		// Only the patch's result has an unsafe quantity.
		"application/json-patch+json": {
			http.MethodPatch, pods + "/p", `[{"op":"add","path":"/spec/overhead","value":{}},{"op":"copy","from":"/metadata/annotations/n","path":"/spec/overhead/cpu"}]`,
			http.StatusUnprocessableEntity,
		},
		// An endpoint that needs no role, with a body of another kind.
		"application/yaml": {
			http.MethodPost, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
			`{"apiVersion":"v1","kind":"Pod","spec":{"overhead":{"cpu":"1e-2000000000"}}}`, http.StatusBadRequest,
		},
	} {
		resp, text, status := send(t, s.HTTP(), q.method, q.path, map[string]string{"Content-Type": contentType}, strings.NewReader(q.body))
		if resp.StatusCode != q.code || !strings.Contains(status.Message, "overhead.cpu: 1e-2000000000: the number has too many digits or too large an exponent") {
			t.Errorf("%s: unexpected response %d %.300s", contentType, resp.StatusCode, text)
		}
	}
}

// bomb returns YAML whose aliases expand exponentially.
func bomb() string {
	var b strings.Builder
	b.WriteString("apiVersion: v1\nkind: ConfigMap\na0: &a0 [x,x,x,x,x,x,x,x,x,x]\n")
	for i := 1; i < 12; i++ {
		fmt.Fprintf(&b, "a%d: &a%d [%s]\n", i, i, strings.TrimSuffix(strings.Repeat(fmt.Sprintf("*a%d,", i-1), 10), ","))
	}
	return b.String()
}

func TestResponseContentNegotiation(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.HTTP()
	s.Must(configMap("a"))
	for name, q := range map[string]struct {
		path, accept string
		code         int
		contentType  string
		wantBody     string
	}{
		"no Accept header":         {configMapsPath + "/a", "", http.StatusOK, "application/json", `"kind":"ConfigMap"`},
		"anything":                 {configMapsPath + "/a", "*/*", http.StatusOK, "application/json", `"kind":"ConfigMap"`},
		"YAML":                     {configMapsPath + "/a", "application/yaml", http.StatusOK, "application/yaml", "kind: ConfigMap"},
		"protobuf":                 {configMapsPath + "/a", runtime.ContentTypeProtobuf, http.StatusOK, runtime.ContentTypeProtobuf, "k8s\x00"},
		"the first supported type": {configMapsPath + "/a", "application/cbor, application/yaml, application/json", http.StatusOK, "application/yaml", "kind: ConfigMap"},
		"metadata alone":           {configMapsPath + "/a", "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1", http.StatusOK, "application/json", `"kind":"PartialObjectMetadata"`},
		"metadata of all":          {configMapsPath, "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1", http.StatusOK, "application/json", `"kind":"PartialObjectMetadataList"`},
		"metadata as protobuf":     {configMapsPath, runtime.ContentTypeProtobuf + ";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1", http.StatusOK, runtime.ContentTypeProtobuf, "PartialObjectMetadataList"},
		"a table of one":           {configMapsPath + "/a", "application/json;as=Table;g=meta.k8s.io;v=v1", http.StatusOK, "application/json", `"kind":"Table"`},
		"CBOR":                     {configMapsPath + "/a", "application/cbor", http.StatusNotAcceptable, "application/json", "set Accept: application/json or application/yaml or application/vnd.kubernetes.protobuf"},
		"a picture":                {configMapsPath + "/a", "image/png", http.StatusNotAcceptable, "application/json", "set Accept: application/json"},
		"a watch of CBOR":          {configMapsPath + "?watch=1", "application/cbor", http.StatusNotAcceptable, "application/json", "set Accept: application/json"},
		"an error as YAML":         {configMapsPath + "/none", "application/yaml", http.StatusNotFound, "application/yaml", "reason: NotFound"},
		"an error as protobuf":     {configMapsPath + "/none", runtime.ContentTypeProtobuf, http.StatusNotFound, runtime.ContentTypeProtobuf, "NotFound"},
		"an empty list":            {"/api/v1/namespaces/none/configmaps", "application/json", http.StatusOK, "application/json", `"items":[]`},
		"pretty":                   {configMapsPath + "/a?pretty=true", "application/json", http.StatusOK, "application/json", "\n  \"kind\": \"ConfigMap\""},
	} {
		resp, text, _ := send(t, c, http.MethodGet, q.path, map[string]string{"Accept": q.accept}, nil)
		if resp.StatusCode != q.code || !strings.HasPrefix(resp.Header.Get("Content-Type"), q.contentType) || !strings.Contains(text, q.wantBody) {
			t.Errorf("%s: unexpected response %d %s %.300q", name, resp.StatusCode, resp.Header.Get("Content-Type"), text)
		}
	}
}

func TestValidationReportsEveryInvalidField(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	body := `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"Big","labels":{"-":"x y"},"annotations":{"":"x"}},"spec":{
		"restartPolicy":"Sometimes","nodeName":"No Node","dnsPolicy":"x",
		"hostAliases":[{"ip":"300.1.1.1"}],
		"volumes":[{"name":"v"},{"name":"v","emptyDir":{}},{"name":"w","emptyDir":{},"hostPath":{"path":"/x"}}],
		"containers":[
			{"name":"a b","image":"","ports":[{"containerPort":0},{"containerPort":70000,"protocol":"X"}],"imagePullPolicy":"Now"},
			{"name":"c","image":"x","env":[{"name":"A=B"}],"volumeMounts":[{"name":"none","mountPath":""}],"resources":{"limits":{"cpu":"1"},"requests":{"cpu":"2"}}},
			{"name":"c","image":"x"}]}}`
	_, text, status := send(t, s.HTTP(), http.MethodPost, "/api/v1/namespaces/default/pods", nil, strings.NewReader(body))
	if status.Reason != metav1.StatusReasonInvalid {
		t.Fatalf("want Invalid, got %s", text)
	}
	var got []string
	for _, c := range status.Details.Causes {
		got = append(got, c.Field)
	}
	for _, want := range []string{
		"metadata.name", "metadata.labels", "metadata.annotations", "spec.restartPolicy", "spec.nodeName", "spec.dnsPolicy",
		"spec.hostAliases[0].ip", "spec.volumes[1].name", "spec.volumes[2].hostPath",
		"spec.containers[0].name", "spec.containers[0].image", "spec.containers[0].ports[0].containerPort", "spec.containers[0].ports[1].containerPort", "spec.containers[0].ports[1].protocol", "spec.containers[0].imagePullPolicy",
		"spec.containers[1].volumeMounts[0].name", "spec.containers[1].volumeMounts[0].mountPath", "spec.containers[1].resources.requests", "spec.containers[2].name",
	} {
		if !slices.Contains(got, want) {
			t.Errorf("%s is not named in %v", want, got)
		}
	}
}

// Each body has unknown or duplicate fields, which strict describes. Strict rejects them, Ignore is silent, and Warn,
// the default, reports them in Warning headers.
func TestFieldValidationModes(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.HTTP()
	s.Must(configMap("a"))
	s.Must(pod("p"))
	for name, q := range map[string]struct{ method, path, contentType, body, strict string }{
		"JSON":      {http.MethodPost, configMapsPath, "application/json", `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"generateName":"m-","nome":"x"},"data":{"a":"1","a":"2"}}`, `unknown field "metadata.nome", duplicate field "data.a"`},
		"YAML":      {http.MethodPost, configMapsPath, "application/yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {generateName: m-}\ndota: {}\ndata: {a: '1'}\n", `unknown field "dota"`},
		"double":    {http.MethodPost, configMapsPath, "application/yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {generateName: m-}\ndata: {a: '1'}\ndata: {b: '1'}\n", `key "data" already set in map`},
		"deep":      {http.MethodPost, "/api/v1/namespaces/default/pods", "application/json", `{"apiVersion":"v1","kind":"Pod","metadata":{"generateName":"m-"},"spec":{"containers":[{"name":"a","image":"b","Image":"c","prots":[]}]}}`, `unknown field "spec.containers[0].Image", unknown field "spec.containers[0].prots"`},
		"update":    {http.MethodPut, configMapsPath + "/a", "application/json", `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a"},"x":1}`, `unknown field "x"`},
		"merge":     {http.MethodPatch, configMapsPath + "/a", "application/merge-patch+json", `{"x":1}`, `unknown field "x"`},
		"JSON path": {http.MethodPatch, configMapsPath + "/a", "application/json-patch+json", `[{"op":"add","path":"/x","value":1}]`, `unknown field "x"`},
		"strategic": {http.MethodPatch, "/api/v1/namespaces/default/pods/p", "application/strategic-merge-patch+json", `{"spec":{"x":1}}`, `unknown field "spec.x"`},
	} {
		for _, mode := range []string{"Strict", "Warn", "Ignore", ""} {
			path := q.path + "?dryRun=All"
			if mode != "" {
				path += "&fieldValidation=" + mode
			}
			resp, text, status := send(t, c, q.method, path, map[string]string{"Content-Type": q.contentType}, strings.NewReader(q.body))
			warned := strings.ReplaceAll(strings.Join(resp.Header.Values("Warning"), ", "), `\"`, `"`)
			switch mode {
			case "Strict":
				if resp.StatusCode < 400 || resp.StatusCode >= 500 || !strings.Contains(status.Message, q.strict) {
					t.Errorf("%s, strictly: %d %s", name, resp.StatusCode, text)
				}
			case "Ignore":
				if resp.StatusCode >= 300 || warned != "" {
					t.Errorf("%s, ignored: %d %s; warned %s", name, resp.StatusCode, text, warned)
				}
			default:
				for _, field := range strings.Split(q.strict, ", ") {
					if resp.StatusCode >= 300 || !strings.Contains(warned, field) {
						t.Errorf("%s, warned: %d %s; warned %s", name, resp.StatusCode, text, warned)
					}
				}
			}
		}
	}
	if resp, text, status := send(t, c, http.MethodPost, configMapsPath+"?fieldValidation=Perhaps", nil, strings.NewReader(`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"z"}}`)); resp.StatusCode != http.StatusUnprocessableEntity || !strings.Contains(status.Message, "fieldValidation") {
		t.Errorf("no such validation: %d %s", resp.StatusCode, text)
	}
}
