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

// Published returns the directory that [Variable] names. It skips the test if the variable is unset,
// and fails it if the directory has no manifests.
func Published(t testing.TB) string {
	t.Helper()
	dir := os.Getenv(Variable)
	if dir == "" {
		t.Skipf("published manifests are not tried: %s is not set", Variable)
	}
	if len(In(t, dir)) == 0 {
		t.Fatalf("%s=%s has no manifests: put the YAML and JSON files directly into that directory", Variable, dir)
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
