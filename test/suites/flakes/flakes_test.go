package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestMain(m *testing.M) { os.Exit(envtest.Run(m)) }

var allPackages = []string{"./..."}

// enterRepository changes to a new repository with an empty module.
func enterRepository(t *testing.T) {
	t.Chdir(t.TempDir())
	must.Get(output("git", "init", "--quiet", "--initial-branch=main"))(t)
	must.Succeed(t, os.WriteFile("go.mod", []byte("module example\n\ngo 1.26\n"), 0o644))
}

func writeTests(t *testing.T, dir, declarations string) {
	source := "package p\n\nimport \"testing\"\n\n" + declarations
	must.Succeed(t, os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "p_test.go"), []byte(source), 0o644))
}

func testFunc(name, body string) string {
	return fmt.Sprintf("func %s(t *testing.T) {\n\t%s\n}\n\n", name, body)
}

func commit(t *testing.T) {
	must.Get(output("git", "add", "."))(t)
	must.Get(output("git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--message=change"))(t)
}

// The script stands for a test binary. It prints fixed durations, records its arguments, and fails on its fifth start.
func TestQuickTestsRunMoreOftenAlsoAfterAFailure(t *testing.T) {
	const script = `#!/bin/sh
echo "$@" >>starts
echo '--- PASS: TestQuick (0.01s)
--- PASS: TestSlow (9.00s)
--- PASS: TestSlowSubtest (0.00s)
    --- PASS: TestSlowSubtest/parallel (9.00s)'
[ $(wc -l <starts) != 5 ]`
	dir := t.TempDir()
	b := binary{job{dir: dir}, filepath.Join(dir, "script")}
	must.Succeed(t, os.WriteFile(b.path, []byte(script), 0o755))
	s := &suite{out: t.Output(), results: dir}
	if p := s.repeat(t.Context(), b); !p.failed || len(s.failures) != 1 {
		t.Errorf("got %+v with the failures %v, want one failure", p, s.failures)
	}
	starts := string(must.Get(os.ReadFile(filepath.Join(dir, "starts")))(t))
	all := strings.Count(starts, "count=1\n")
	onlyQuick := strings.Count(starts, "count=1 -test.run=^(TestQuick)$") + 2*strings.Count(starts, "count=2 -test.run=^(TestQuick)$")
	if all != 3 || onlyQuick != 17 {
		t.Errorf("got %d runs of all tests and %d of the quick one, want 3 and 17:\n%s", all, onlyQuick, starts)
	}
}

func TestResumingRepeatsOnlyFailedPackages(t *testing.T) {
	enterRepository(t)
	writeTests(t, "bad", testFunc("TestBad", "t.Fail()"))
	writeTests(t, "good", testFunc("TestGood", ""))
	wantFailure := regexp.MustCompile(`bad: TestBad with -shuffle=\d+`)
	for _, resume := range []bool{false, true} {
		var out strings.Builder
		s := &suite{out: &out, results: "results", resume: resume}
		if err := s.repeatAll(t.Context(), allPackages, ""); err == nil || !wantFailure.MatchString(err.Error()) {
			t.Errorf("resume=%t: got %v, want %s", resume, err, wantFailure)
		}
		if ranGood := strings.Contains(out.String(), "good:"); ranGood == resume {
			t.Errorf("resume=%t: the package good must run only the first time:\n%s", resume, &out)
		}
	}
}

func TestTheNewestChangesComeFirst(t *testing.T) {
	expectJobs := func(want string) {
		t.Helper()
		var got []string
		for _, j := range must.Get(recentJobs(allPackages))(t) {
			got = append(got, fmt.Sprint(j.dir, j.tests))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got the jobs %v, want %s", got, want)
		}
	}
	enterRepository(t)
	writeTests(t, "a", testFunc("TestOld", "")+testFunc("TestEdited", ""))
	writeTests(t, "b", testFunc("TestRenamed", ""))
	commit(t)
	writeTests(t, "a", testFunc("TestOld", "")+testFunc("TestEdited", "t.Log()"))
	commit(t)
	writeTests(t, "b", testFunc("TestUncommitted", ""))
	writeTests(t, "c", testFunc("TestUntracked", ""))
	expectJobs("b[TestUncommitted] c[TestUntracked] a[TestEdited] a[TestOld]")

	must.Get(output("git", "clone", "--quiet", "--no-local", "--depth=1", ".", "shallow"))(t)
	t.Chdir("shallow")
	expectJobs("a[TestOld TestEdited] b[TestRenamed]")
}

func TestRunningOutOfTimeIsNoFailure(t *testing.T) {
	enterRepository(t)
	writeTests(t, "a", testFunc("TestEndless", "select {}"))
	commit(t)
	var out strings.Builder
	s := &suite{out: &out, results: "results"}
	must.Succeed(t, s.repeatRecent(t.Context(), allPackages, 2*time.Second))
	if want := "repeated 0 of 1 "; !strings.Contains(out.String(), want) {
		t.Errorf("got %q, want %q in it", &out, want)
	}
}
