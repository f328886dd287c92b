//go:build !race

// The race detector makes these sequential document comparisons about eight times slower.

package apiserver_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab/manifests"
)

const manifestsPage = "../test/results/manifests.md"

// Every manifest is accepted, or refused with a reason; the page says which.
// Those that are not refused run in test/e2e.
func TestManifestsAreAcceptedOrRefusedForAReason(t *testing.T) {
	t.Parallel()
	checkResultsTable(t, "Ours", "[`%[1]s`](../lab/manifests/%[1]s)", applyAll(t, "../test/lab/manifests"))
}

// This test is serial, because -update makes it rewrite the same page as the test above.
func TestPublishedManifestsAreAcceptedOrRefusedForAReason(t *testing.T) {
	checkResultsTable(t, "Published", "`%s`", applyAll(t, manifests.Published(t)))
}

// verdict is the result of applying one manifest.
type verdict struct {
	file, result string
	reasons      []string
}

// applyAll applies the manifests in dir, one at a time.
func applyAll(t *testing.T, dir string) (all []verdict) {
	t.Helper()
	s := startAPIServer(t)
	for _, name := range []string{"cpu-example", "mem-example"} { // published manifests expect these
		s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	for _, file := range manifests.In(t, dir) {
		out, failed := kubectl(t, s, "", "apply", "-f", file)
		v := verdict{filepath.Base(file), "accepted", reasonsOf(out)}
		switch {
		case failed && len(v.reasons) == 0:
			t.Errorf("%s is refused without a reason:\n%s", file, out)
		case failed:
			v.result = "refused"
		case len(v.reasons) > 0:
			v.result = "warned"
		}
		all = append(all, v)
		deleteApplied(t, s) // manifests reuse names
	}
	return all
}

// checkResultsTable checks the table under a heading of manifestsPage, or rewrites it with -update.
// name is the format of the first column.
func checkResultsTable(t *testing.T, heading, name string, all []verdict) {
	t.Helper()
	var b strings.Builder
	b.WriteString("| Manifest | Result | Messages |\n|---|---|---|\n")
	for _, v := range all {
		fmt.Fprintf(&b, "| "+name+" | %s | %s |\n", v.file, v.result, strings.ReplaceAll(strings.Join(v.reasons, "<br>"), "*", `\*`))
	}
	page, err := os.ReadFile(manifestsPage)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, ok := strings.Cut(string(page), "\n## "+heading+"\n")
	text, table, found := strings.Cut(rest, "\n| ")
	if !ok || !found {
		t.Fatalf("%s has no table below %q", manifestsPage, heading)
	}
	table, after, more := strings.Cut("| "+table, "\n\n")
	if table = strings.TrimSuffix(table, "\n") + "\n"; table == b.String() {
		return
	}
	if flag.Lookup("update").Value.String() != "true" {
		t.Errorf("test/results/manifests.md is out of date: run make docs\n%s", cmp.Diff(b.String(), table))
		return
	}
	now := before + "\n## " + heading + "\n" + text + "\n" + b.String()
	if more {
		now += "\n" + after
	}
	if err := os.WriteFile(manifestsPage, []byte(now), 0o644); err != nil {
		t.Fatal(err)
	}
}

// deleteApplied deletes the objects that manifests created, except namespaces.
func deleteApplied(t *testing.T, s *apiservertest.Server) {
	t.Helper()
	c, apps := s.Client("").CoreV1(), s.Client("").AppsV1()
	for _, n := range must.Get(c.Namespaces().List(t.Context(), metav1.ListOptions{}))(t).Items {
		namespace := n.Name
		for _, all := range []interface {
			DeleteCollection(context.Context, metav1.DeleteOptions, metav1.ListOptions) error
		}{c.Pods(namespace), c.ReplicationControllers(namespace), c.ConfigMaps(namespace), c.Secrets(namespace), apps.ReplicaSets(namespace), apps.Deployments(namespace)} {
			if err := all.DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		for _, one := range must.Get(c.Services(namespace).List(t.Context(), metav1.ListOptions{}))(t).Items {
			if err := c.Services(namespace).Delete(t.Context(), one.Name, metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
		}
	}
}

var (
	noKind   = regexp.MustCompile(`no matches for kind "(\w+)" in version "([^"]+)"`)
	refused  = regexp.MustCompile(`(?m)^(?:Error from server[^:]*: |(?:The )?[\w.]+ "[^"]*" is invalid: |error when \w+ "[^"]*": |\w+ in version "\w+" cannot be handled as a \w+: )+(.*)$`)
	listed   = regexp.MustCompile(`(?m)^\* (.*)$`)
	warnedOf = regexp.MustCompile(`(?m)^Warning: (.*)$`)
)

// reasonsOf extracts the errors and warnings from kubectl's output.
func reasonsOf(out string) (reasons []string) {
	seen := map[string]bool{}
	add := func(r string) {
		if r = strings.TrimSpace(r); r != "" && !seen[r] {
			seen[r] = true
			reasons = append(reasons, r)
		}
	}
	for _, m := range noKind.FindAllStringSubmatch(out, -1) {
		add(fmt.Sprintf("no kind %s in %s", m[1], m[2]))
	}
	for _, expression := range []*regexp.Regexp{refused, listed, warnedOf} {
		for _, m := range expression.FindAllStringSubmatch(out, -1) {
			add(m[1])
		}
	}
	return reasons
}
