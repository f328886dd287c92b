package apiserver_test

import (
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

func newCronTab(namespace, name string) *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "stable.example.com/v1", "kind": "CronTab",
		"metadata": map[string]any{"namespace": namespace, "name": name},
		"spec":     map[string]any{"cronSpec": "@daily"},
	}}
}

// crontabs (custom_test.go) is the CRD of the namespaced kind CronTab. Down and Up restart the server and its
// controllers on the same data. Afterwards, deleting an owner must delete its dependent, and a finalizer must hold up
// the deletion of a namespace.
func TestCustomResourcesSurviveARestartAndAreGarbageCollected(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	applyCRD(t, s, crontabs)
	client := func() dynamic.NamespaceableResourceInterface {
		c, err := dynamic.NewForConfig(s.Config())
		if err != nil {
			t.Fatal(err)
		}
		return c.Resource(schema.GroupVersionResource{Group: "stable.example.com", Version: "v1", Resource: "crontabs"})
	}
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "dev"}})
	owner, err := client().Namespace("default").Create(t.Context(), newCronTab("default", "owner"), metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	owned := newCronTab("default", "owned")
	owned.SetOwnerReferences([]metav1.OwnerReference{*metav1.NewControllerRef(owner, owner.GroupVersionKind())})
	held := newCronTab("dev", "held")
	held.SetFinalizers([]string{"example.com/held"})
	for _, o := range []*unstructured.Unstructured{owned, held} {
		if _, err := client().Namespace(o.GetNamespace()).Create(t.Context(), o, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}

	s.Down()
	s.Up()
	// The first request after a restart waits until the CRDs are served.
	all, err := client().List(t.Context(), metav1.ListOptions{})
	if err != nil || len(all.Items) != 3 {
		t.Fatalf("after a restart: %v, %v", all, err)
	}
	changes, err := client().Watch(t.Context(), metav1.ListOptions{ResourceVersion: all.GetResourceVersion()})
	if err != nil {
		t.Fatal(err)
	}
	defer changes.Stop()
	if err := client().Namespace("default").Delete(t.Context(), "owner", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"owner", "owned"} {
		if e := <-changes.ResultChan(); e.Type != "DELETED" || e.Object.(*unstructured.Unstructured).GetName() != want {
			t.Fatalf("got %s %v, want the deletion of %s", e.Type, e.Object, want)
		}
	}
	if out, failed := kubectl(t, s, "", "delete", "ns", "dev", "--wait=false"); failed {
		t.Fatal(out)
	}
	if out, failed := kubectl(t, s, "", "wait", "--for=condition=NamespaceFinalizersRemaining", "--timeout=30s", "ns/dev"); failed {
		t.Fatal(out)
	}
	if _, err := client().Namespace("dev").Patch(t.Context(), "held", "application/merge-patch+json", []byte(`{"metadata":{"finalizers":null}}`), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	if out, failed := kubectl(t, s, "", "wait", "--for=delete", "--timeout=30s", "ns/dev"); failed {
		t.Fatal(out)
	}
}

// conversionWebhook is the conversion webhook of the kind Host: v1 has one host:port field, and v2 has two fields.
func conversionWebhook(t *testing.T) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var review apiextensionsv1.ConversionReview
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
			t.Error(err)
			return
		}
		review.Response = &apiextensionsv1.ConversionResponse{UID: review.Request.UID, Result: metav1.Status{Status: metav1.StatusSuccess}}
		for _, raw := range review.Request.Objects {
			u := &unstructured.Unstructured{}
			if err := u.UnmarshalJSON(raw.Raw); err != nil {
				t.Error(err)
			}
			if strings.HasSuffix(review.Request.DesiredAPIVersion, "/v2") {
				host, port, _ := strings.Cut(u.Object["at"].(string), ":")
				delete(u.Object, "at")
				u.Object["host"], u.Object["port"] = host, port
			} else {
				u.Object["at"] = fmt.Sprint(u.Object["host"], ":", u.Object["port"])
				delete(u.Object, "host")
				delete(u.Object, "port")
			}
			u.SetAPIVersion(review.Request.DesiredAPIVersion)
			review.Response.ConvertedObjects = append(review.Response.ConvertedObjects, runtime.RawExtension{Object: u})
		}
		_ = json.NewEncoder(w).Encode(review)
	})
}

func TestVersionsAreConvertedByAWebhook(t *testing.T) {
	t.Parallel()
	hook := httptest.NewTLSServer(conversionWebhook(t))
	t.Cleanup(hook.Close)
	ca := base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: hook.Certificate().Raw}))
	s := apiservertest.StartControl(t, nil)
	applyCRD(t, s, fmt.Sprintf(`apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: hosts.example.com
spec:
  group: example.com
  scope: Cluster
  names: {plural: hosts, singular: host, kind: Host}
  conversion:
    strategy: Webhook
    webhook: {conversionReviewVersions: [v1], clientConfig: {url: "%s/convert", caBundle: %s}}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {at: {type: string}}}}}
  - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object, properties: {host: {type: string}, port: {type: string}}}}}
`, hook.URL, ca))
	for _, step := range []struct{ args, manifest, want string }{
		{"create", "apiVersion: example.com/v2\nkind: Host\nmetadata: {name: a}\nhost: h\nport: \"80\"\n", "host.example.com/a created\n"},
		{"get hosts.v1.example.com a -o jsonpath={.at}", "", "h:80"},
		{"get hosts.v2.example.com a -o jsonpath={.host}/{.port}", "", "h/80"},
	} {
		if out, failed := kubectl(t, s, step.manifest, strings.Fields(step.args)...); failed || out != step.want {
			t.Errorf("kubectl %s: %s", step.args, out)
		}
	}
}
