package lab

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// InstallFlannel applies Flannel's manifest to the hosts of [Cluster.StartWithCNI], and waits until
// it runs on each. The manifest is unchanged, except that hosts with IPv6 get the range of [DualStackFlags].
func InstallFlannel(t TB, hosts []*Host) {
	t.Helper()
	manifest, err := flannelManifest()
	if err != nil {
		t.Fatalf("read Flannel's manifest: %v", err)
	}
	if hosts[0].Addr6.IsValid() {
		manifest = strings.Replace(manifest, `"Backend":`, fmt.Sprintf(`"EnableIPv6": true, "IPv6Network": %q, "Backend":`, podRange6), 1)
	}
	for _, h := range hosts {
		h.For(t).LoadImages("flannel", "flannel-cni-plugin")
	}
	first := hosts[0].For(t)
	first.TroupeIn(manifest, "apply", "-f", "-")
	for _, h := range hosts {
		Eventually(t, waitTimeout, "flanneld has a subnet on "+h.Name, func() error {
			_, err := os.Stat(filepath.Join(h.overrides["/run/flannel"], "subnet.env"))
			if err != nil {
				out, stderr, _ := first.TryTroupe("", "logs", "-n", "kube-flannel", "-l", "app=flannel", "--all-containers")
				return fmt.Errorf("%w\n%s%s", err, out, stderr)
			}
			return nil
		})
	}
	first.Troupe("rollout", "status", "daemonset/kube-flannel-ds", "-n", "kube-flannel", "--timeout", waitTimeout.String())
	first.Troupe("wait", "nodes", "--all", "--for", "condition=Ready", "--timeout", waitTimeout.String())
}

// flannelManifest returns the manifest in the module from which flanneld is built.
func flannelManifest() (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	download := exec.Command("go", "mod", "download", "-json", "github.com/flannel-io/flannel")
	download.Dir = filepath.Join(root, "test/long/programs/flannel")
	out, err := output(download)
	if err != nil {
		return "", err
	}
	var module struct{ Dir string }
	if err := json.Unmarshal([]byte(out), &module); err != nil {
		return "", err
	}
	manifest, err := os.ReadFile(filepath.Join(module.Dir, "Documentation", "kube-flannel.yml"))
	return string(manifest), err
}
