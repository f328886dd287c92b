package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	webdashboard "github.com/troupe-sh/troupe/apiserver/dashboard"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/inspect"
	"github.com/troupe-sh/troupe/internal/safetext/safetexttest"
)

// createOddObjects puts name and text into fields that the API does not restrict.
func createOddObjects(t *testing.T, s *apiservertest.Server, name, text string) {
	t.Helper()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%.500q", err)
		}
	}
	ctx, client := t.Context(), s.Client("application/json")
	budgets := client.PolicyV1().PodDisruptionBudgets("default")
	budget, err := budgets.Create(ctx, &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
	check(budget, err)
	budget.Annotations = map[string]string{"note": text}
	check(budgets.Update(ctx, budget, metav1.UpdateOptions{}))
	check(client.CoreV1().Events("default").Create(ctx, &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Name: name + ".1"}, Type: corev1.EventTypeWarning, Reason: text, Message: text, LastTimestamp: metav1.Now(),
		InvolvedObject: corev1.ObjectReference{APIVersion: "policy/v1", Kind: "PodDisruptionBudget", Namespace: "default", Name: name, UID: budget.UID},
	}, metav1.CreateOptions{}))
	check(client.CoreV1().PersistentVolumeClaims("default").Create(ctx, &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: "data"},
		Spec: corev1.PersistentVolumeClaimSpec{
			VolumeName: name, AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Resources: corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}},
		},
	}, metav1.CreateOptions{}))
}

// Users control names and messages that an administrator later prints. Terminal control characters and HTML in them
// must be escaped.
func TestOddTextInEveryOutput(t *testing.T) {
	t.Parallel()
	checkOddOutputs(t, 0, 200)
}

// checkOddOutputs stores generated text of the given size, which starts with safetexttest.Marker. Every command and
// page must show it escaped, and Troupe's own commands and list pages must print at most 60,000 bytes.
func checkOddOutputs(t *testing.T, seed uint64, size int) {
	s := apiservertest.Start(t, nil, apiservertest.WithDashboard(webdashboard.Handler))
	s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: apiservertest.Node}}) // trace queries each node
	name := safetexttest.Name(seed, size)
	createOddObjects(t, s, name, safetexttest.Text(seed, size))
	checkOddPages(t, s, name)

	run := func(line string) string {
		args := strings.Fields(line)
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "NAME", name)
		}
		r := troupe(t, s.Socket, "", args...)
		if !strings.Contains(r.out+r.err, safetexttest.Marker) {
			t.Errorf("%q does not show the text: %.300q", line, r.out+r.err)
		}
		return r.out + r.err
	}
	for _, line := range []string{"why -A", "why pdb NAME", "trace pdb/NAME", "history pdb", "history pdb NAME -o wide", "volume ls -o wide"} {
		safetexttest.CheckLines(t, line, run(line), 60_000)
	}
	for _, line := range []string{"why -A -o json", "trace pdb/NAME -o json"} {
		if n := len(run(line)); n > 60_000 {
			t.Errorf("%q has %d bytes, want names that the server has shortened", line, n)
		}
	}
	// kubectl's commands and errors keep their layout and length.
	for _, line := range []string{
		"get pdb,pvc,events -o wide", "describe pdb,pvc", "events", "label pdb --all a=b",
		"wait pdb --all --for=delete --timeout=0", "history pdb/NAME extra", "delete pdb --all --wait=false",
	} {
		safetexttest.CheckEscaped(t, line, run(line))
	}
}

func checkOddPages(t *testing.T, s *apiservertest.Server, name string) {
	t.Helper()
	h, err := inspect.DashboardHandler(&connection.Agent{Socket: s.Socket}, "key")
	if err != nil {
		t.Fatal(err)
	}
	get := func(path string) string {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/key/"+path, nil))
		page := w.Body.String()
		safetexttest.CheckEscaped(t, path, page)
		if w.Code != http.StatusOK || !strings.Contains(page, safetexttest.Marker) || strings.Contains(page, "<img src=x") {
			t.Errorf("page %.80q has status %d, want 200 and the escaped text: %.300q", path, w.Code, page)
		}
		return page
	}
	for _, path := range []string{"", "events", "changes", "poddisruptionbudgets.policy", "find?q=" + safetexttest.Marker} {
		if n := len(get(path)); n > 60_000 {
			t.Errorf("page %q has %d bytes, want shortened text", path, n)
		}
	}
	for _, page := range []string{"object", "trace"} {
		get(page + "?of=poddisruptionbudgets.policy/default/" + url.QueryEscape(name))
	}
}

// fixedLog serves the same log for every container.
type fixedLog struct {
	runningStreams
	text string
}

func (l fixedLog) ServeLog(w http.ResponseWriter, _ *http.Request, _ *corev1.Pod, _ *corev1.PodLogOptions) {
	_, _ = io.WriteString(w, l.text)
}

// Output that scripts read must stay exact, even if it has control characters. pod and rc (troupe_test.go) are the
// manifests of the pod "one" and the ReplicationController web. exec runs cat on the host, which echoes the CLI's
// standard input.
func TestDataIsNotEscaped(t *testing.T) {
	t.Parallel()
	// The arguments are a random seed and a minimum size.
	name, binary := safetexttest.Name(1, 0), safetexttest.Text(1, 0)
	s := apiservertest.Start(t, fixedLog{containers(t), binary})
	createOddObjects(t, s, name, binary)
	troupe(t, s.Socket, pod, "create", "-f", "-").has(t)
	const crlf, rightToLeft = "first\r\nsecond\r\n", "\u200fשלום"
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem}})
	s.Must(&corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: certificate.LocalCASecret},
		Data:       map[string][]byte{corev1.TLSCertKey: []byte(crlf)},
	})
	troupe(t, s.Socket, rc, "create", "-f", "-").has(t)
	troupe(t, s.Socket, "", "set", "env", "rc/web", "TEXT="+crlf).has(t)
	troupe(t, s.Socket, "", "annotate", "rc/web", "note="+rightToLeft).has(t)
	asJSON, err := json.Marshal(name)
	if err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"logs one":           binary,
		"exec -i one -- cat": binary,
		"get pdb -o name":    name,
		"get pdb -o json":    string(asJSON),
		"volume ls -o json":  string(asJSON),
		"get pvc data -o jsonpath={.spec.volumeName}":       name,
		"get pvc data --template={{.spec.volumeName}}":      name,
		"get --raw /api/v1/namespaces/default/pods/one/log": binary,

		"https ca":               crlf,
		"set env rc/web --list":  crlf,
		"annotate rc/web --list": rightToLeft,
		"get rc/web -o custom-columns=:.metadata.annotations.note": rightToLeft,
	} {
		if r := troupe(t, s.Socket, binary, strings.Fields(line)...); !strings.Contains(r.out, want) {
			t.Errorf("%q printed %q, want %q", line, r.out+r.err, want)
		}
	}
}
