//go:build integration

package deploy_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestDependenciesWithDnf runs install_dependencies with only a scripted dnf on the PATH. The function, in install.sh,
// first installs containerd. If that fails, it must explain how to add a repository. Otherwise it installs the packages
// that are still missing, which must not include a runc that came with containerd.
func TestDependenciesWithDnf(t *testing.T) {
	script, err := os.ReadFile("install.sh")
	functions, found := strings.CutSuffix(string(script), "main \"$@\"\n")
	if !found {
		t.Fatalf("install.sh does not end with the call of main: %v", err)
	}
	for name, c := range map[string]struct{ dnf, want string }{
		"no containerd package":    {"exit 1", "dnf config-manager --add-repo"},
		"containerd includes runc": {`echo "dnf $*" >&2; /bin/ln -sf dnf "$PATH/containerd"; /bin/ln -sf dnf "$PATH/runc"`, "dnf -q -y install nftables iproute e2fsprogs"},
	} {
		bin := t.TempDir()
		write(t, filepath.Join(bin, "dnf"), "#!/bin/sh\n"+c.dnf)
		sh := exec.Command("sh", "-c", functions+"install_dependencies")
		sh.Env = []string{"PATH=" + bin}
		if out, err := sh.CombinedOutput(); !strings.Contains(string(out), c.want) || (err != nil) != (c.dnf == "exit 1") {
			t.Errorf("%s: want %q, got %v: %s", name, c.want, err, out)
		}
	}
}
