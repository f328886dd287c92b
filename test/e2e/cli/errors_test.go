//go:build integration

package cli_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

const configMapManifest = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s}\n"

// Invalid input is rejected with its location and the reason, and does not affect other workloads.
func TestInvalidInputIsExplained(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	// checkOtherPods verifies that two HTTP server pods, started here, still respond and have not restarted.
	checkOtherPods := e2e.StartCanary(t, h)
	for _, c := range []struct {
		name, manifest string
		args           string // apply, if empty
		fails          bool
		want           []string // regular expressions, each of which output or error must match
	}{
		{name: "no YAML", manifest: "a: [b\n", fails: true, want: []string{`yaml`, `line 1`}},
		{name: "a tab", manifest: "apiVersion: v1\n\tkind: Pod\n", fails: true, want: []string{`line 2`, `character that cannot start any token|tab`}},
		{name: "KYAML", manifest: "---\n{\n  apiVersion: \"v1\",\n  kind: \"ConfigMap\", # a comment\n  metadata: {\n    name: \"k\",\n  },\n}\n", want: []string{`configmap/k created`}},
		{name: "several documents", manifest: "---\n" + fmt.Sprintf(configMapManifest, "d1") + "---\n# nothing but a comment\n---\n" + fmt.Sprintf(configMapManifest, "d2") + "...\n", want: []string{`configmap/d1 created`, `configmap/d2 created`}},
		{name: "one of several is wrong", manifest: fmt.Sprintf(configMapManifest, "d3") + "---\n" + fmt.Sprintf(configMapManifest, "D_4") + "---\n" + fmt.Sprintf(configMapManifest, "d5"), fails: true, want: []string{`configmap/d3 created`, `configmap/d5 created`, `"D_4" is invalid: metadata.name`}},
		{name: "no kind", manifest: "apiVersion: v1\nmetadata: {name: x}\n", fails: true, want: []string{`[kK]ind`}},
		{name: "nothing", manifest: "", fails: true, want: []string{`no objects passed to apply`}},
		{name: "unknown fields", manifest: "apiVersion: v1\nkind: Pod\nmetadata: {name: p, lables: {a: b}}\nspec: {containers: [{name: c, image: troupe-test, comand: [x]}]}\n", fails: true, want: []string{`unknown field "metadata.lables"`, `unknown field "spec.containers\[0\].comand"`}},
		{name: "wrong types", manifest: "apiVersion: v1\nkind: Pod\nmetadata: {name: p}\nspec: {containers: {name: c}}\n", fails: true, want: []string{`cannot unmarshal object into Go struct field PodSpec.spec.containers`}},
		{name: "every mistake at once", manifest: "apiVersion: v1\nkind: Pod\nmetadata: {name: P}\nspec: {restartPolicy: x, containers: [{name: c, image: ''}, {name: c, image: b, ports: [{containerPort: 99999}]}]}\n", fails: true, want: []string{`metadata.name`, `spec.restartPolicy`, `spec.containers\[0\].image`, `spec.containers\[1\].name`, `spec.containers\[1\].ports\[0\].containerPort`}},
		// As in Kubernetes, a ConfigMap holds at most 1 MiB, and a request body at most 3 MiB.
		{name: "too large", manifest: fmt.Sprintf(configMapManifest, "big") + "data: {a: " + strings.Repeat("x", 1<<20+1) + "}\n", args: "create -f -", fails: true, want: []string{`Too long: may not be more than 1048576 bytes`}},
		{name: "far too large", manifest: fmt.Sprintf(configMapManifest, "big") + "data: {a: " + strings.Repeat("x", 4<<20) + "}\n", args: "create -f -", fails: true, want: []string{`[tT]oo large|limit is 3145728`}},
		// The case "several documents" has created d1.
		{name: "a name twice", manifest: fmt.Sprintf(configMapManifest, "d1"), args: "create -f -", fails: true, want: []string{`configmaps "d1" already exists`}},
		{name: "an old version", manifest: strings.Replace(fmt.Sprintf(configMapManifest, "d1"), "{", "{resourceVersion: '1', ", 1), args: "replace -f -", fails: true, want: []string{`the object has been modified; please apply your changes to the latest version`}},
		{name: "no such namespace", manifest: fmt.Sprintf(configMapManifest, "x"), args: "apply -n nowhere -f -", fails: true, want: []string{`namespaces "nowhere" not found`}},
	} {
		args := strings.Fields(c.args)
		if len(args) == 0 {
			args = []string{"apply", "-f", "-"}
		}
		out, stderr, code := h.TryTroupe(c.manifest, args...)
		if c.fails == (code == 0) {
			t.Errorf("%s: exit code %d: %.500s%.500s", c.name, code, out, stderr)
		}
		for _, want := range c.want {
			if !regexp.MustCompile(want).MatchString(out + stderr) {
				t.Errorf("%s: the output does not match %s: %.500s%.500s", c.name, want, out, stderr)
			}
		}
	}
	checkOtherPods(t)
}

func TestUnknownKindsAndInvalidPodsAreRejected(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	_, stderr, code := h.TryTroupe("apiVersion: apps/v1\nkind: PetSet\nmetadata: {name: web}\n", "apply", "-f", "-")
	if code == 0 || !strings.Contains(stderr, `no matches for kind "PetSet" in version "apps/v1"`) {
		t.Errorf("an unknown kind: code %d: %s", code, stderr)
	}
	// The pod has two errors: an invalid name and an empty image.
	_, stderr, code = h.TryTroupe(e2e.PodManifest("Big_Name", "", nil), "apply", "-f", "-")
	if code == 0 || !strings.Contains(stderr, "metadata.name") || !strings.Contains(stderr, "spec.containers[0].image") {
		t.Errorf("a bad pod: code %d: %s", code, stderr)
	}
}
