package deploy_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// The df of the Rust coreutils lacks some of GNU's options.
func TestTheSpaceCheckOnlyWarns(t *testing.T) {
	for name, c := range map[string]struct{ df, warning string }{
		"POSIX options": {`[ "$1" = -Pk ] && printf 'header\n/dev/sda 9000 6952 2048 78%% /\n'`, "has 2 MiB free"},
		"failure":       {"exit 1", ""},
		"no output":     {"exit 0", ""},
	} {
		t.Run(name, func(t *testing.T) {
			clone, path := t.TempDir(), t.TempDir()
			script := filepath.Join(clone, "deploy", "prerequisites")
			must.Succeed(t, os.Mkdir(filepath.Dir(script), 0o755))
			must.Succeed(t, os.WriteFile(script, must.Get(os.ReadFile("prerequisites"))(t), 0o644))
			must.Succeed(t, os.WriteFile(filepath.Join(clone, "go.mod"), []byte("module clone\n"), 0o644))
			must.Succeed(t, os.WriteFile(filepath.Join(path, "df"), []byte("#!/bin/sh\n"+c.df+"\n"), 0o755))
			cmd := exec.Command("bash", script, "build")
			cmd.Env = append(os.Environ(), "PATH="+path+string(os.PathListSeparator)+os.Getenv("PATH"))
			out, err := cmd.CombinedOutput()
			if warned := strings.Contains(string(out), "MiB free"); err != nil || warned != (c.warning != "") || !strings.Contains(string(out), c.warning) {
				t.Errorf("got %v and %q, want success and the warning %q", err, out, c.warning)
			}
		})
	}
}
