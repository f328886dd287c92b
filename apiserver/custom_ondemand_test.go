package apiserver_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	openapiv3 "github.com/google/gnostic-models/openapiv3"
	"google.golang.org/protobuf/proto"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

// The manifests are in custom_test.go. The CRD crontabs (short name ct) has the description "CronTab runs an image now
// and then.", the subresources status and scale, and the rule self.replicas < 10 with the message "fewer than ten".
// crontab is the object "mine", with 3 replicas.

// expectKubectl runs kubectl, whose output must match want. A leading ! in want means that kubectl fails.
func expectKubectl(t *testing.T, s *apiservertest.Server, manifest, args, want string) {
	t.Helper()
	out, failed := kubectl(t, s, manifest, strings.Fields(args)...)
	pattern, fails := strings.CutPrefix(want, "!")
	if failed != fails || !regexp.MustCompile(pattern).MatchString(out) {
		t.Fatalf("kubectl %s: failed %v\n%s\nwant %s", args, failed, out, want)
	}
}

// The CRD controllers start only with the first CRD. A client that reads it right afterwards, as "kubectl wait" does,
// must still find conditions.
func TestTheFirstCRDHasConditionsOnceItIsCreated(t *testing.T) {
	t.Parallel()
	const crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	const crd = crds + "/crontabs.stable.example.com"
	for method, c := range map[string]struct{ path, contentType string }{
		http.MethodPost:  {crds, "application/yaml"},
		http.MethodPatch: {crd + "?fieldManager=test", "application/apply-patch+yaml"},
	} {
		t.Run(method, func(t *testing.T) {
			s := apiservertest.StartControl(t, nil)
			response, text, _ := send(t, s.HTTP(), method, c.path, map[string]string{"Content-Type": c.contentType}, strings.NewReader(crontabs))
			if response.StatusCode != http.StatusCreated {
				t.Fatalf("create the CRD: %s", text)
			}
			if got := get(t, s.HTTP(), crd, "application/json", http.StatusOK); !strings.Contains(got, `"NamesAccepted"`) {
				t.Errorf("got %s, want conditions", got)
			}
		})
	}
}

// The controllers that write a CRD's status see it without its schemas and its last applied configuration.
func TestCRDControllersLoseNoData(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	applyCRD(t, s, crontabs)
	const crd = "crd/crontabs.stable.example.com"
	expectKubectl(t, s, "", "get "+crd+" -o jsonpath={.metadata.generation}/{.spec.versions[0].schema.openAPIV3Schema.description}", "^1/CronTab runs")
	expectKubectl(t, s, "", "get "+crd+" -o jsonpath={.metadata.annotations}", "last-applied-configuration.*CronTab runs")
	expectKubectl(t, s, "", `get `+crd+` --show-managed-fields -o jsonpath={.metadata.managedFields[?(@.subresource=="status")].fieldsV1}`, `^\{"f:status":`)

	// Two managers can each own a finalizer only if the handler knows the structure of ObjectMeta.
	for _, manager := range []string{"a", "b"} {
		held := strings.Replace(crontab, "name: mine,", "name: mine, finalizers: [example.com/"+manager+"],", 1)
		expectKubectl(t, s, held, "apply --server-side --field-manager="+manager, "serverside-applied")
	}
	expectKubectl(t, s, "", "delete --wait=false "+crd, "deleted")
	expectKubectl(t, s, "", "wait --for=jsonpath={.metadata.deletionTimestamp} --timeout=60s ct/mine", "condition met")
	expectKubectl(t, s, "", "get ct mine -o jsonpath={.spec.replicas}{.metadata.finalizers}", `^3\["example.com/a","example.com/b"\]$`)
	expectKubectl(t, s, strings.Replace(crontab, "mine", "late", 1), "create", "!custom resource definition is terminating")
	expectKubectl(t, s, "", `patch ct mine --type=merge -p {"metadata":{"finalizers":null}}`, "patched")
	expectKubectl(t, s, "", "wait --for=delete --timeout=60s "+crd, "")
}

func TestAChangedCRDReplacesItsHandlerAndEndsWatches(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	applyCRD(t, s, crontabs)
	client, err := dynamic.NewForConfig(s.Config())
	if err != nil {
		t.Fatal(err)
	}
	changes, err := client.Resource(schema.GroupVersionResource{Group: "stable.example.com", Version: "v1", Resource: "crontabs"}).Watch(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer changes.Stop()
	expectEvent := func(want watch.EventType) {
		t.Helper()
		select {
		case e := <-changes.ResultChan():
			if e.Type != want {
				t.Fatalf("got event %q %v, want %q", e.Type, e.Object, want)
			}
		case <-time.After(time.Minute):
			t.Fatalf("no event %q", want)
		}
	}
	expectKubectl(t, s, "", "label crd/crontabs.stable.example.com a=b", "labeled") // not a change of the spec
	expectKubectl(t, s, crontab, "apply", "created")
	expectEvent(watch.Added)

	twelve := strings.Replace(crontab, "replicas: 3", "replicas: 12", 1)
	expectKubectl(t, s, twelve, "apply", "!fewer than ten")
	expectKubectl(t, s, strings.Replace(crontabs, "self.replicas < 10", "self.replicas <", 1), "apply", "!compilation failed")
	expectKubectl(t, s, strings.Replace(crontabs, "self.replicas < 10", "self.replicas < 20", 1), "apply", "configured")
	expectEvent("") // the watch has ended
	expectKubectl(t, s, twelve, "apply", "configured")
}

func TestOpenAPIFollowsCRDs(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	applyCRD(t, s, crontabs)
	get := func(path, accept string, want int) (body []byte, finalURL string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost"+path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Accept", accept)
		response, err := s.HTTP().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if body, err = io.ReadAll(response.Body); err != nil || response.StatusCode != want {
			t.Fatalf("GET %s: %s, %v: %.200s", path, response.Status, err, body)
		}
		return body, response.Request.URL.RequestURI()
	}
	decode := func(path string, into any) []byte {
		t.Helper()
		body, _ := get(path, "application/json", http.StatusOK)
		if err := json.Unmarshal(body, into); err != nil {
			t.Fatalf("GET %s: %v", path, err)
		}
		return body
	}
	v3URL := func(version string) string {
		t.Helper()
		var index struct {
			Paths map[string]struct{ ServerRelativeURL string }
		}
		decode("/openapi/v3", &index)
		return index.Paths["apis/stable.example.com/"+version].ServerRelativeURL
	}
	expectV2 := func(description string) {
		t.Helper()
		var doc map[string]any
		body := decode("/openapi/v2", &doc)
		// The document is merged from parts, whose placeholder title "part" must not replace its own.
		got, _ := doc["definitions"].(map[string]any)["com.example.stable.v1.CronTab"].(map[string]any)
		if fmt.Sprint(got["description"]) != description || doc["info"].(map[string]any)["title"] == "part" {
			t.Errorf("v2 %v describes CronTab as %q, want %q", doc["info"], got["description"], description)
		}
		for _, ref := range regexp.MustCompile(`"\$ref":"#/(\w+)/([^"]+)"`).FindAllStringSubmatch(string(body), -1) {
			if doc[ref[1]].(map[string]any)[ref[2]] == nil {
				t.Fatalf("v2 lacks the target of %s", ref[0])
			}
		}
	}
	expectV2("CronTab runs an image now and then.")
	first := v3URL("v1")
	body, _ := get(first, "application/com.github.proto-openapi.spec.v3@v1.0+protobuf", http.StatusOK)
	// The five paths are the list of all namespaces, that of one namespace, the object, its status and its scale.
	var doc openapiv3.Document
	if err := proto.Unmarshal(body, &doc); err != nil || len(doc.GetPaths().GetPath()) != 5 {
		t.Errorf("v3 as protobuf has %d paths: %v", len(doc.GetPaths().GetPath()), err)
	}

	changed := strings.Replace(crontabs, "runs an image now and then", "has changed", 1)
	expectKubectl(t, s, changed, "apply", "configured")
	expectV2("CronTab has changed.")
	body, redirected := get(first, "application/json", http.StatusOK)
	if redirected == first || redirected != v3URL("v1") || !strings.Contains(string(body), "CronTab has changed.") {
		t.Errorf("the outdated %s led to %s: %.200s", first, redirected, body)
	}

	// Clients cache these URLs forever, and another Kubernetes version may describe the same CRD differently.
	s.Down()
	s.GitVersion = "v1.36.4+troupe"
	s.Up()
	if upgraded := v3URL("v1"); upgraded == "" || upgraded == redirected {
		t.Errorf("the URL is %q after an upgrade, and was %q before", upgraded, redirected)
	}

	expectKubectl(t, s, strings.Replace(changed, "served: true", "served: false", 1), "apply", "configured")
	expectV2("<nil>")
	get(first, "application/json", http.StatusNotFound)
	if url := v3URL("v1"); url != "" {
		t.Errorf("the index lists a version that is not served: %s", url)
	}
}
