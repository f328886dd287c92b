package deploy_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/deploy"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// Without arguments, deploy/build builds all programs.
func TestTheDemoRunsBeforeUnusedProgramsAreBuilt(t *testing.T) {
	checkout := t.TempDir() // without bin, as before the first build
	for _, name := range []string{"Makefile", "deploy", "test"} {
		must.Succeed(t, os.Symlink(repo.Path(name), filepath.Join(checkout, name)))
	}
	plan := must.Get(exec.CommandContext(t.Context(), "make", "--directory="+checkout, "--dry-run", "demo", "UP=").Output())(t)
	var got []string
	for line := range strings.SplitSeq(string(plan), "\n") {
		if strings.HasPrefix(line, "deploy/build") || line == "deploy/demo" {
			got = append(got, line)
		}
	}
	used := slices.DeleteFunc(deploy.Programs(), func(name string) bool { return name == "troupe-backup" || name == "troupe-wireguard" })
	if want := []string{"deploy/build " + strings.Join(used, " "), "deploy/demo", "deploy/build"}; !slices.Equal(got, want) {
		t.Errorf("make demo runs %q, want %q", got, want)
	}
}
