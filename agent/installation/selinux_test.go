package installation

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRestoreLabels(t *testing.T) {
	programs := t.TempDir()
	t.Setenv("PATH", programs)
	if err := Release("/good").RestoreLabels(t.Context()); err != nil {
		t.Errorf("without restorecon: %v", err)
	}

	const restorecon = `#!/bin/sh
[ "$*" = "-R /good" ] || { echo "Permission denied" >&2; exit 255; }
`
	if err := os.WriteFile(filepath.Join(programs, "restorecon"), []byte(restorecon), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := Release("/good").RestoreLabels(t.Context()); err != nil {
		t.Errorf("with restorecon: %v", err)
	}
	const want = "restorecon -R /bad: exit status 255: Permission denied"
	if err := Release("/bad").RestoreLabels(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got the error %v, want %q", err, want)
	}
}
