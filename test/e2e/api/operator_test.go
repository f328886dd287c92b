//go:build integration

package api_test

import (
	"archive/tar"
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	certutil "k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestAnOperator installs a controller-runtime operator (test/thirdparty/clients/operator) with two replicas, a CRD, a
// ServiceAccount and webhooks. It copies the text of each Notice, its custom resource, into a ConfigMap of the same
// name. Its webhooks reject a blank text and warn about upper case. The leading replica records its pod's name in
// status.postedBy, and a finalizer saves the text of a deleted Notice in the ConfigMap "archive".
func TestAnOperator(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t)
	h.Troupe("image", "load", archiveOf(t, "notices-operator:1", lab.Client(t, "operator")))
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	installation, err := os.ReadFile(filepath.Join(root, "test/thirdparty/clients/operator/operator.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	certificate, key, err := certutil.GenerateSelfSignedCertKey("webhook.notices.svc", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	manifest := os.Expand(string(installation), func(name string) string {
		if name == "KEY" {
			return base64.StdEncoding.EncodeToString(key)
		}
		return base64.StdEncoding.EncodeToString(certificate) // with its CA
	})
	h.TroupeIn(manifest, "apply", "-f", "-")
	h.Troupe("rollout", "status", "deployment/operator", "-n", "notices", "--timeout=3m")
	seen := startInformer(t, h, schema.GroupVersionResource{Group: "example.com", Version: "v1", Resource: "notices"})

	// applyNotice returns the errors and warnings of apply. If the Notice is accepted, it waits for its
	// reconciliation and checks the ConfigMap, where "everybody" is the defaulted value.
	applyNotice := func(name, text string) (stderr string) {
		t.Helper()
		_, stderr, code := h.TryTroupe(fmt.Sprintf("{apiVersion: example.com/v1, kind: Notice, metadata: {name: %s}, spec: {text: %q}}", name, text), "apply", "-f", "-")
		if code != 0 {
			return stderr
		}
		h.Troupe("wait", "--for=jsonpath={.status.observedGeneration}="+h.Troupe("get", "notice", name, "-o", "jsonpath={.metadata.generation}"), "notice/"+name, "--timeout=3m")
		if out := h.Troupe("get", "configmap", name, "-o", "jsonpath={.data.text}, {.data.readers}"); out != text+", everybody" {
			t.Errorf("ConfigMap %s has %q, want the Notice's text and the default readers", name, out)
		}
		return stderr
	}
	leader := func() string {
		t.Helper()
		holder, _, _ := strings.Cut(h.Troupe("get", "lease", "notices", "-n", "notices", "-o", "jsonpath={.spec.holderIdentity}"), "_")
		return holder
	}

	// A new object is validated, defaulted and reconciled.
	lab.Eventually(t, e2e.Timeout, "a notice without a text is refused", func() error { // once the Service routes to the webhook
		if stderr := applyNotice("empty", " "); !strings.Contains(stderr, "spec.text: Required value: a notice says something") {
			return fmt.Errorf("apply printed %q", stderr)
		}
		return nil
	})
	if stderr := applyNotice("loud", "QUIET"); !strings.Contains(stderr, "Warning: nobody likes to be shouted at") {
		t.Errorf("want the webhook's warning about upper case, got: %s", stderr)
	}
	lab.Eventually(t, e2e.Timeout, "the operator's event", func() error {
		if out := h.Troupe("get", "events", "--field-selector", "involvedObject.name=loud", "-o", "jsonpath={.items[*].reason}"); out != "Posted" {
			return errors.New(out)
		}
		return nil
	})
	h.Troupe("delete", "configmap", "loud")
	lab.Eventually(t, e2e.Timeout, "the deleted ConfigMap is re-created", func() error {
		_, stderr, code := h.TryTroupe("", "get", "configmap", "loud")
		if code != 0 {
			return errors.New(stderr)
		}
		return nil
	})

	// An informer sees every change.
	var versions []string
	for i := range 30 {
		versions = append(versions, h.Troupe("patch", "notice", "loud", "--type=merge", "-p", fmt.Sprintf(`{"spec":{"text":"edition %d"}}`, i), "-o", "jsonpath={.metadata.resourceVersion}"))
	}
	for _, v := range versions {
		seen.waitFor(t, v)
	}
	applyNotice("loud", "the last edition")

	// The other replica takes over when the leader exits.
	first := leader()
	if by := h.Troupe("get", "notice", "loud", "-o", "jsonpath={.status.postedBy}"); by != first {
		t.Errorf("posted by %q, and %q leads", by, first)
	}
	h.Troupe("delete", "pod", first, "-n", "notices")
	applyNotice("later", "there is another")
	if by := h.Troupe("get", "notice", "later", "-o", "jsonpath={.status.postedBy}"); by == first || by != leader() {
		t.Errorf("posted by %q after %q, and %q leads", by, first, leader())
	}

	// The finalizer runs before a notice is deleted.
	h.Troupe("delete", "notice", "later", "loud", "--timeout=3m")
	if out := h.Troupe("get", "configmap", "archive", "-o", "jsonpath={.data}"); out != `{"later":"there is another","loud":"the last edition"}` {
		t.Errorf("want both deleted Notices in the archive, got: %s", out)
	}
	lab.Eventually(t, e2e.Timeout, "their ConfigMaps are garbage-collected", func() error {
		if out := h.Troupe("get", "configmap", "later", "loud", "--ignore-not-found", "-o", "name"); out != "" {
			return errors.New(out)
		}
		return nil
	})
	seen.waitFor(t, "later is gone")

	// The manifest begins with the namespace, so the namespace controller may delete an
	// object before the client does.
	h.TroupeIn(manifest, "delete", "-f", "-", "--ignore-not-found")
	if out := h.Troupe("get", "namespace/notices", "crd/notices.example.com", "--ignore-not-found", "-o", "name"); out != "" {
		t.Errorf("left after the operator was deleted: %s", out)
	}
}

// archiveOf is an archive with an image of one program, which runs as nobody.
func archiveOf(t *testing.T, tag, program string) string {
	t.Helper()
	body, err := os.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	var files bytes.Buffer
	w := tar.NewWriter(&files)
	err = w.WriteHeader(&tar.Header{Name: "program", Mode: 0o755, Size: int64(len(body))})
	if err == nil {
		_, err = w.Write(body)
	}
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files.Bytes())), nil })
	if err != nil {
		t.Fatal(err)
	}
	image, err := mutate.AppendLayers(lab.ImageOf(t, "busybox"), layer)
	if err != nil {
		t.Fatal(err)
	}
	if image, err = mutate.Config(image, v1.Config{Entrypoint: []string{"/program"}, User: "65532"}); err != nil {
		t.Fatal(err)
	}
	ref, err := name.NewTag(tag)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "image.tar")
	if err := tarball.WriteToFile(file, ref, image); err != nil {
		t.Fatal(err)
	}
	return file
}

// informerLog records the resource versions and deletions that an informer has delivered.
type informerLog struct {
	sync.Mutex
	delivered map[string]bool
}

func startInformer(t *testing.T, h *lab.Host, kind schema.GroupVersionResource) *informerLog {
	t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", e2e.Kubeconfig(t, h))
	if err != nil {
		t.Fatal(err)
	}
	config.Dial = h.Dial
	client, err := dynamic.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	f := &informerLog{delivered: map[string]bool{}}
	record := func(what string) {
		f.Lock()
		defer f.Unlock()
		f.delivered[what] = true
	}
	informers := dynamicinformer.NewDynamicSharedInformerFactory(client, 0)
	if _, err := informers.ForResource(kind).Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(o any) { record(o.(*unstructured.Unstructured).GetResourceVersion()) },
		UpdateFunc: func(_, o any) { record(o.(*unstructured.Unstructured).GetResourceVersion()) },
		DeleteFunc: func(o any) {
			if o, ok := o.(*unstructured.Unstructured); ok { // not the tombstone of a missed deletion
				record(o.GetName() + " is gone")
			}
		},
	}); err != nil {
		t.Fatal(err)
	}
	informers.Start(t.Context().Done())
	t.Cleanup(informers.Shutdown)
	informers.WaitForCacheSync(t.Context().Done())
	return f
}

func (f *informerLog) waitFor(t *testing.T, what string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, "the informer delivers "+what, func() error {
		f.Lock()
		defer f.Unlock()
		if !f.delivered[what] {
			return fmt.Errorf("it has delivered %d changes", len(f.delivered))
		}
		return nil
	})
}
