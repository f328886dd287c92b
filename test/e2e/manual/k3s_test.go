//go:build integration

package manual_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestComingFromK3s follows the guide with the files that its k3s commands would have left. The
// export also has a static volume, a released one for the same PVC name, and one of another namespace.
// Its two local-path volumes are on different nodes. Its provisioned NFS volume is bound, but never mounted.
func TestComingFromK3s(t *testing.T) {
	t.Parallel()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(root, "docs/start/k3s.md"))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	h := e2e.StartCluster(t, 1, 1).Hosts[0]
	sh := shell{host: h, dir: dir, variables: filepath.Join(t.TempDir(), "variables")}
	if out, err := sh.run(t.Context(), `ROOT='`+root+`'
PATH=$ROOT/bin:$PATH
sed "s|/var/lib/rancher/k3s|$PWD|; s|pi-|m|g" "$ROOT/test/e2e/manual/testdata/k3s-export.json" >export.json
cp "$ROOT/bin/images/busybox.tar" web.tar
mkdir -p storage/pvc-5f0c1e52_shop_data/public storage/pvc-9c4e7a10_shop_uploads
echo logo >storage/pvc-9c4e7a10_shop_uploads/logo.txt
echo 'Welcome to the shop' >storage/pvc-5f0c1e52_shop_data/public/index.html`); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	steps := e2e.Steps(string(page))
	if len(steps) == 0 {
		t.Fatal("the guide has no commands")
	}

	// Before the guide's manifest, the cluster reports what the check does.
	h.Troupe("create", "namespace", "probe")
	const manifest = `# for k3s
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: wiki}}`
	// "troupe check" validates manifests offline. It warns about k3s's StorageClass local-path, and rejects the
	// HelmChart.
	out, stderr, code := h.TryTroupe(manifest, "check", "-n", "probe", "-f", "-", "-o", "json")
	var report checkreport.Report
	if err := json.Unmarshal([]byte(out), &report); err != nil || code != 2 || report.Count(checkreport.Warned) != 1 || report.Count(checkreport.Rejected) != 1 {
		t.Fatalf("exit code %d, %v: %s%s", code, err, out, stderr)
	}
	_, stderr, _ = h.TryTroupe(manifest, "apply", "-n", "probe", "-f", "-", "--dry-run=server")
	for _, finding := range []string{report.Items[0].Warnings[0], report.Items[1].Errors[0]} {
		if !strings.Contains(stderr, finding) {
			t.Errorf("the check reports %q, but apply prints:\n%s", finding, stderr)
		}
	}

	for _, s := range steps {
		s.Run(t, func() (string, error) { return sh.run(t.Context(), s.Commands) })
	}
	// Kubernetes' binder checks a PVC that was created before its PersistentVolume only every 15 seconds.
	h.Troupe("wait", "pvc", "--all", "-n", "shop", "--for", "jsonpath={.status.phase}=Bound", "--timeout", e2e.Timeout.String())
	// data and uploads are the local-path volumes. The guide imports them into new volumes on their old nodes. It keeps
	// the PersistentVolumes of media (NFS) and photos (static), and sets their reclaim policy to Retain.
	const columns = "custom-columns=:.spec.claimRef.name,:.status.phase,:.spec.persistentVolumeReclaimPolicy,:.spec.nodeAffinity..values[0],:.spec.nfs.path"
	const want = `data    Bound Delete m1     <none>
		media   Bound Retain <none> /export/shop-media
		photos  Bound Retain <none> <none>
		uploads Bound Delete m2     <none>`
	if got := h.Troupe("get", "pv", "--sort-by", ".spec.claimRef.name", "-o", columns); !slices.Equal(strings.Fields(got), strings.Fields(want)) {
		t.Errorf("the PersistentVolumes are:\n%s\nwant:\n%s", got, want)
	}
	if got := h.Troupe("get", "endpointslices", "-l", "kubernetes.io/service-name=nas", "-n", "shop", "-o", "jsonpath={..addresses[0]}"); got != "192.0.2.20" {
		t.Errorf("the Service without a selector has the endpoints %q, want the exported address", got)
	}
}

// TestCheckExitCodes runs the check without privileges and without a network. The exit code is 2 if an object is
// rejected, and 1 if the check cannot run or finds no objects. -R has no effect on standard input, and stands for no
// flag.
func TestCheckExitCodes(t *testing.T) {
	t.Parallel()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	const (
		good   = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"
		warned = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: coredns-custom, namespace: kube-system}\n"
	)
	for _, c := range []struct {
		input, flag, want string
		code              int
	}{
		{good, "--warnings-as-errors", "1 accepted", 0},
		// Troupe has no CoreDNS, so the check warns that k3s's ConfigMap coredns-custom has no effect.
		{warned, "-R", "1 with warnings", 0},
		{warned, "--warnings-as-errors", "1 with warnings", 2},
		{good + "---\nreplicas: 2\n", "-R", "1 accepted, 0 with warnings, 1 rejected", 2},
		{good, "--service-cidr=10.43.0.0", "--service-cidr", 1},
		{"", "-R", "no objects", 1},
	} {
		// In a user namespace without a map, the process is nobody and has no capabilities.
		check := exec.CommandContext(t.Context(), "unshare", "--user", "--net", filepath.Join(root, "bin/troupe"), "check", "-f", "-", c.flag)
		check.Stdin = strings.NewReader(c.input)
		if out, _ := check.CombinedOutput(); check.ProcessState.ExitCode() != c.code || !strings.Contains(string(out), c.want) {
			t.Errorf("%s %q: exit code %d, want %d and %q:\n%s", c.flag, c.input, check.ProcessState.ExitCode(), c.code, c.want, out)
		}
	}
}
