//go:build integration && long

package diagnosis

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

const (
	casesDir         = "testdata/cases"
	exitProblem      = 2
	maxEvidenceBytes = 32_000
)

// appCase is the part of a case.json that the test uses.
type appCase struct {
	Description string
	Object      string // what the app's owner would ask about, as KIND/NAME
	Broken      bool
	// Explanation and Evidence are regular expressions for what points to the mistake, without and with --evidence.
	Explanation string
	Evidence    string
	// Undetected is the reason why Troupe reports no problem for a broken app.
	Undetected string
	// FalseAlarm is the reason why Troupe lists a problem in the namespace of a healthy app.
	FalseAlarm string
}

// Each directory in casesDir has a run.sh that deploys a real app, healthy or with a mistake, and a case.json with the
// expected diagnosis. "troupe why" must explain the mistakes, and report no problem for the healthy apps. All cases
// share a single-node cluster.
func TestRealApps(t *testing.T) {
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	bin := filepath.Join(root, "bin")
	entries, err := os.ReadDir(casesDir)
	if err != nil {
		t.Fatal(err)
	}
	entries = harness.Select(t, entries, os.DirEntry.Name)
	node := e2e.StartWith(t, lab.Options{Switch: lab.NewSwitch(t), Flags: []string{"--resolv-conf", os.DevNull}})
	node.Troupe("image", "load", filepath.Join(bin, "diagnosis", "apps.tar"))
	for i, entry := range entries {
		t.Run(entry.Name(), func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join(casesDir, entry.Name())
			c := readCase(t, dir)
			h := node.For(t)
			h.Namespace = fmt.Sprintf("app-%02d", i+1) // the case's name would give the mistake away
			h.Troupe("create", "namespace", h.Namespace)
			t.Cleanup(func() { h.Troupe("delete", "namespace", h.Namespace, "--wait=false") })
			runApp(t, h, dir, bin)
			lab.Eventually(t, 3*time.Minute, "the diagnosis of: "+c.Description, func() error { return c.check(h) })
			if miss := cmp.Or(c.Undetected, c.FalseAlarm); miss != "" {
				harness.Summarize(t, "known miss: %s: %s", entry.Name(), miss)
			}
		})
	}
}

func readCase(t *testing.T, dir string) (c appCase) {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, "case.json"))
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(data, &c); err != nil {
		t.Fatalf("%s/case.json: %v", dir, err)
	}
	if c.Broken && c.Explanation == "" && c.Evidence == "" {
		t.Fatalf("%s/case.json: a broken app needs an expected explanation or evidence", dir)
	}
	return c
}

// runApp runs the script of the case in dir, with the programs in bin. The app keeps running afterwards.
func runApp(t *testing.T, h *lab.Host, dir, bin string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	script := h.Command(ctx, "bash", "run.sh")
	script.Dir = dir
	script.WaitDelay = time.Second
	script.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "TROUPE_CREDENTIAL=", "TROUPE_SOCKET="+h.Socket,
		"NAMESPACE="+h.Namespace, "INGRESS="+h.Addr.String())
	if out, err := script.CombinedOutput(); err != nil {
		t.Fatalf("the app did not reach the intended state: %v\n%s", err, out)
	}
}

// check compares the diagnoses of the namespace and of the object with the expected ones.
func (c appCase) check(h *lab.Host) error {
	detected := c.Broken && c.Undetected == ""
	var explanations string
	for _, query := range []struct {
		args        []string
		wantProblem bool
	}{
		{[]string{"why", "--exit-code"}, detected || c.FalseAlarm != ""},
		{[]string{"why", c.Object, "--exit-code"}, detected},
	} {
		wantCode := 0
		if query.wantProblem {
			wantCode = exitProblem
		}
		out, stderr, code := h.TryTroupe("", query.args...)
		if code != wantCode {
			return fmt.Errorf("%q exited with %d, want %d:\n%s%s", query.args, code, wantCode, out, stderr)
		}
		explanations += out
	}
	if !regexp.MustCompile(c.Explanation).MatchString(explanations) {
		return fmt.Errorf("the explanations lack %q:\n%s", c.Explanation, explanations)
	}
	evidence, stderr, code := h.TryTroupe("", "why", c.Object, "--evidence")
	switch {
	case code != 0:
		return fmt.Errorf("--evidence exited with %d: %s", code, stderr)
	case len(evidence) > maxEvidenceBytes:
		return fmt.Errorf("the evidence has %d bytes, want at most %d", len(evidence), maxEvidenceBytes)
	case !regexp.MustCompile(c.Evidence).MatchString(evidence):
		return fmt.Errorf("the evidence lacks %q:\n%s", c.Evidence, evidence)
	}
	return nil
}
