// Package manifests holds typical Kubernetes manifests for tests, one subject per
// file. test/results/manifests.md lists how the API responds to each, and test/e2e/manifests
// runs them. Published examples are read from a directory outside this repository.
package manifests

import (
	"os"
	"path/filepath"
	"testing"
)

// Variable is the environment variable that names the directory of published examples.
const Variable = "PUBLISHED_MANIFESTS"

// Published returns the directory that [Variable] names. It skips the test if there are no manifests.
func Published(t testing.TB) string {
	t.Helper()
	dir := os.Getenv(Variable)
	if dir == "" {
		t.Skipf("published manifests are not tried: %s names no folder", Variable)
	}
	if len(In(t, dir)) == 0 {
		t.Skipf("published manifests are not tried: there are none in %s, which %s names", dir, Variable)
	}
	return dir
}

// In lists the manifests in dir.
func In(t testing.TB, dir string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.[yj]*"))
	if err != nil {
		t.Fatal(err)
	}
	return files
}
