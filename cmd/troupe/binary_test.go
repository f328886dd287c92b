package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// cliDir holds the real troupe binary once a test has needed it. TestMain removes it.
var cliDir string

var buildOnce = sync.OnceValue(func() (err error) {
	if cliDir, err = os.MkdirTemp("", "cli"); err != nil {
		return err
	}
	if out, err := exec.Command("go", "build", "-ldflags", "-s -w", "-o", cliDir, ".").CombinedOutput(); err != nil {
		return fmt.Errorf("build troupe: %w: %s", err, out)
	}
	return nil
})

// canBuild is false in the virtual machine of test/long/kernel, which has only bin.
func canBuild() bool {
	_, err := exec.LookPath("go")
	return err == nil
}

// buildCLI returns a directory with the real troupe binary.
func buildCLI(t *testing.T) (dir string) {
	t.Helper()
	if !canBuild() {
		return must.Get(filepath.Abs("../../bin"))(t)
	}
	must.Succeed(t, buildOnce())
	return cliDir
}

// quickestCLI returns the real binary, because the test binary also initializes the API server at each start. With
// the race detector it returns the test binary, so that the commands are checked too.
func quickestCLI(t *testing.T) string {
	t.Helper()
	info, ok := debug.ReadBuildInfo()
	detectsRaces := ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
	if detectsRaces || !canBuild() {
		return os.Args[0]
	}
	return filepath.Join(buildCLI(t), "troupe")
}
