//go:build integration

package security_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

func TestSecretsAreSealed(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t)
	const word = "correct-horse-battery-staple"
	h.Troupe("create", "secret", "generic", "s", "--from-literal=password="+word)
	h.Troupe("create", "configmap", "c", "--from-literal=colour=green-and-blue")
	if out := h.Troupe("get", "secret", "s", "-o", "go-template={{.data.password | base64decode}}"); out != word {
		t.Errorf("secret: %q", out)
	}
	found := false
	err := filepath.WalkDir(h.Data, func(path string, e os.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(path)
		if strings.Contains(string(b), word) {
			t.Errorf("the secret stands in clear in %s", path)
		}
		found = found || strings.Contains(string(b), "green-and-blue")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if !found {
		t.Error("the ConfigMap stands nowhere: the test looks in the wrong place")
	}
}
