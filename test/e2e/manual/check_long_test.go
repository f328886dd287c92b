//go:build integration && long

package manual_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/deploy"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestCheckAgreesWithACluster gives each input of the unit tests of "troupe check" to that command and to a new, real
// cluster. "troupe apply" must fail for exactly the rejected objects, and print no warning that the check lacks.
// Afterwards, the accepted PVCs, LoadBalancer Services and Ingresses must work, and those with warnings must not.
//
// Comments in an input add further evidence, or change the cluster:
//
//	# exec: POD COMMAND   the object works if the command succeeds
//	# request: HOST       the Ingress works if both nodes of the cluster serve the host
//	# pool: RANGE         the cluster's address pool
//	# worker: m2          the cluster has this second node
func TestCheckAgreesWithACluster(t *testing.T) {
	t.Parallel()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(root, "agent/manifestcheck/testdata/*.yaml"))
	if err != nil || len(files) == 0 {
		t.Fatalf("found no inputs: %v", err)
	}
	inputs := map[string]string{"large": "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: large}\ndata: {a: " + strings.Repeat("x", 300<<10) + "}"}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(file, "with-k3s-manifest") {
			text = append(text, "---\n"+deploy.Manifests()["k3s"]...)
		}
		inputs[strings.TrimSuffix(filepath.Base(file), ".yaml")] = string(text)
	}
	for name, text := range inputs {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			flags, workers := []string{"--address-pool=" + directive(text, "pool")}, 0
			if directive(text, "worker") != "" {
				workers = 1
			}
			hosts := e2e.StartCluster(t, 1, workers, flags...).Hosts
			for _, h := range hosts {
				h.LoadImages("troupe-test")
			}
			// Most images of the inputs do not exist. Only the pods that the comparison needs tolerate the taint.
			hosts[0].Troupe("taint", "nodes", "--all", "comparison:NoSchedule")
			objects := checkObjects(t, hosts[0], text, flags)
			compareResponses(t, hosts[0], objects)
			if name != "with-controllers" { // its outcomes depend on add-ons, which do not run here
				compareOutcomes(t, hosts, objects)
			}
		})
	}
}

// directive returns the value of the first comment "# name: value" in text, or "".
func directive(text, name string) string {
	_, rest, _ := strings.Cut("\n"+text, "\n# "+name+": ")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

// checkedObject is a document and the check's findings about it.
type checkedObject struct {
	checkreport.Item
	text          string
	applyWarnings int
}

// applyOrder lists kinds before those that need them. "*" stands for all others. A quota comes last, because the
// check does not enforce it, and so does an exported Node, which the check does not store.
var applyOrder = []string{
	"Namespace", "CustomResourceDefinition", "RuntimeClass", "ServiceAccount", "PersistentVolume", "Deployment", "StorageClass", "IngressClass",
	"*", "Pod", "Ingress", "ResourceQuota", "Node",
}

// checkObjects runs the check, and returns the objects that it has not skipped, in applyOrder.
func checkObjects(t *testing.T, h *lab.Host, text string, flags []string) (objects []*checkedObject) {
	t.Helper()
	out, stderr, _ := h.TryTroupe(text, append([]string{"check", "-f", "-", "-o", "json"}, flags...)...)
	var report checkreport.Report
	documents := strings.Split(text, "\n---\n")
	if err := json.Unmarshal([]byte(out), &report); err != nil || len(report.Items) != len(documents) {
		t.Fatalf("want %d items: %v: %s%s", len(documents), err, out, stderr)
	}
	for i, item := range report.Items {
		if item.Result != checkreport.Skipped {
			objects = append(objects, &checkedObject{Item: item, text: documents[i]})
		}
	}
	rank := func(o *checkedObject) int {
		return cmp.Or(1+slices.Index(applyOrder, o.Kind), 1+slices.Index(applyOrder, "*"))
	}
	slices.SortStableFunc(objects, func(a, b *checkedObject) int { return rank(a) - rank(b) })
	for _, note := range report.Notes {
		if names, ok := strings.CutPrefix(note, "create these namespaces first, which are not in the input: "); ok {
			for name := range strings.SplitSeq(names, ", ") {
				h.Troupe("create", "namespace", name)
			}
		}
	}
	return objects
}

var warningLine = regexp.MustCompile(`(?m)^Warning: (.*)$`)

// compareResponses applies the objects one by one, and compares the CLI's responses with the check's findings.
func compareResponses(t *testing.T, h *lab.Host, objects []*checkedObject) {
	t.Helper()
	for _, o := range objects {
		_, stderr, code := h.TryTroupe(o.text, "apply", "-f", "-")
		if failed := code != 0; failed != (o.Result == checkreport.Rejected) {
			t.Errorf("%s %s is %s with %q, but apply exits with %d: %.1000s", o.Kind, o.Name, o.Result, o.Errors, code, stderr)
		}
		for _, m := range warningLine.FindAllStringSubmatch(stderr, -1) {
			if strings.Contains(m[1], corev1.LastAppliedConfigAnnotation) { // kubectl's own, about a default object
				continue
			}
			o.applyWarnings++
			if !slices.Contains(o.Warnings, m[1]) {
				t.Errorf("%s %s has the warnings %q, but apply prints %q", o.Kind, o.Name, o.Warnings, m[1])
			}
		}
		if o.Kind == "CustomResourceDefinition" {
			e2e.WaitOutput(t, h, "none", "get", o.Name, "-o", "go-template=none") // until its kind is served
		}
		if o.Kind == "PersistentVolumeClaim" { // a volume is provisioned for its first pod
			volumes := "volumes: [{name: data, persistentVolumeClaim: {claimName: " + o.Name + "}}]"
			h.TroupeIn(e2e.PodManifest("uses-"+o.Name, "troupe-test:1", nil, "tolerations: [{operator: Exists}]", volumes), "apply", "-f", "-")
		}
	}
}

// compareOutcomes waits until the accepted objects work and the others fail. The accepted ones come first, so that
// the controllers have acted before a failure counts, and again last, so that a late failure is noticed.
func compareOutcomes(t *testing.T, hosts []*lab.Host, objects []*checkedObject) {
	t.Helper()
	for _, o := range objects {
		if o.Kind == "Pod" && strings.Contains(o.text, "troupe-test:1") {
			e2e.WaitPod(t, hosts[0], o.Name, "ready", e2e.IsReady)
		}
	}
	for _, result := range []checkreport.Result{checkreport.Accepted, checkreport.Warned, checkreport.Accepted} {
		for _, o := range objects {
			observe := observer(t, hosts, o)
			if o.Result != result || observe == nil {
				continue
			}
			lab.Eventually(t, e2e.Timeout, fmt.Sprintf("%s %s behaves as %s %q", o.Kind, o.Name, result, o.Warnings), func() error {
				failure := observe()
				if result == checkreport.Accepted {
					return failure
				}
				if failure == nil {
					return errors.New("it works")
				}
				t.Logf("%s %s fails as predicted: %v", o.Kind, o.Name, failure)
				return nil
			})
		}
	}
}

// observer returns a function that reports why o does not work, or nil if o has no outcome to compare.
func observer(t *testing.T, hosts []*lab.Host, o *checkedObject) func() error {
	h := hosts[0]
	field := func(path string) string { return h.Troupe("get", o.Kind, o.Name, "-o", "jsonpath={"+path+"}") }
	onlyIgnoredFields := o.Result == checkreport.Warned && len(o.Warnings) == o.applyWarnings // for a Service
	switch command, site := strings.Fields(directive(o.text, "exec")), directive(o.text, "request"); {
	case len(command) > 0:
		return func() error {
			if out, stderr, code := h.TryTroupe("", append([]string{"exec", command[0], "--"}, command[1:]...)...); code != 0 {
				return errors.New(out + stderr)
			}
			return nil
		}
	case site != "":
		return func() error { return errors.Join(requestSite(t, hosts[0], site), requestSite(t, hosts[1], site)) }
	case o.Kind == "PersistentVolumeClaim":
		return func() error {
			e2e.WaitPod(t, h, "uses-"+o.Name, "seen by the scheduler", func(p *corev1.Pod) bool { return len(p.Status.Conditions) > 0 })
			if phase := field(".status.phase"); phase != string(corev1.ClaimBound) {
				return fmt.Errorf("it is %s", phase)
			}
			return nil
		}
	case o.Kind == "Ingress", strings.Contains(o.text, "type: LoadBalancer") && !onlyIgnoredFields:
		return func() error {
			if err := warningEvents(t, h, o); err != nil || field(".status.loadBalancer.ingress") != "" {
				return err
			}
			return errors.New("it has no address")
		}
	}
	return nil
}

// warningEvents returns the warnings about o, except those about backends, which the check assumes to exist.
func warningEvents(t *testing.T, h *lab.Host, o *checkedObject) (all error) {
	events, err := h.Client().CoreV1().Events(o.Namespace).List(t.Context(), metav1.ListOptions{FieldSelector: "type=Warning,involvedObject.kind=" + o.Kind + ",involvedObject.name=" + o.Name})
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range events.Items {
		if e.Reason != catalog.ServiceNotFound && !strings.Contains(e.Message, "has no ready endpoint") {
			all = errors.Join(all, errors.New(e.Message))
		}
	}
	return all
}

// requestSite requests a site from the ingress proxy of h. The timeout ends a request whose packets a policy drops.
func requestSite(t *testing.T, h *lab.Host, site string) error {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, e2e.URL(h.Addr, 80), nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Host = site
	response, err := h.HTTP().Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s responds with %s", h.Name, response.Status)
	}
	return nil
}

// TestCheckFlagsChangeTheFindings checks one input without and with each flag. The finding must be in exactly one report.
func TestCheckFlagsChangeTheFindings(t *testing.T) {
	t.Parallel()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	config := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(config, []byte("port: 6443\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	// The policy allows no ingress, and egress only to k3s' API port. The ConfigMap is too large for a client-side apply.
	input := `---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80}]}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: web}, spec: {egress: [{ports: [{port: 6443}]}]}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: large}, data: {a: ` + strings.Repeat("x", 300<<10) + "}}"
	check := func(flags ...string) string {
		cmd := exec.CommandContext(t.Context(), filepath.Join(root, "bin/troupe"), append([]string{"check", "-f", "-"}, flags...)...)
		cmd.Stdin = strings.NewReader(input)
		out, err := cmd.CombinedOutput()
		if !strings.Contains(string(out), " accepted, ") {
			t.Fatalf("%q: no summary: %v: %s", flags, err, out)
		}
		return string(out)
	}
	without := check()
	for flag, finding := range map[string]string{
		"--port=6443":              "k3s' API port",
		"--config=" + config:       "k3s' API port",
		"--load-balancer=false":    "also needs port 80/TCP",
		"--ingress=false":          "the built-in ingress is turned off",
		"--network-policies=false": "blocked by NetworkPolicy web",
		"--server-side":            "Too long",
	} {
		if with := check(flag); strings.Contains(with, finding) == strings.Contains(without, finding) {
			t.Errorf("%s does not change the finding %q:\n%s", flag, finding, with)
		}
	}
}
