//go:build integration && long

package twin

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
	"github.com/troupe-sh/troupe/test/lab/kubenode"
)

// testNode is a single-node cluster of Troupe or of Kubernetes.
type testNode struct {
	product    string
	host       *lab.Host // has the node's name, address and network namespace
	kubeconfig string
	config     *rest.Config
	client     *kubernetes.Clientset

	// command runs in the node's namespaces.
	command       func(ctx context.Context, name string, args ...string) *exec.Cmd
	importCommand func(ctx context.Context, archive string) *exec.Cmd
	// restartAgent kills the agent or kubelet, and starts it again.
	restartAgent func(lab.TB)
}

var troupeNode, kubernetesNode *testNode

var preloadedImages = []string{"busybox", "debian", "troupe-test"}

// TestMain starts the two clusters that all cases share and compare. Both have short restart backoffs, to save time.
// lab.Outside provides a substitute for testing.T, and runs its cleanups.
func TestMain(m *testing.M) {
	flag.Parse()
	code := 1
	nodesOK := lab.Outside(os.Stderr, func(t lab.TB) {
		kubernetesNode, troupeNode = startKubernetes(t), startTroupe(t)
		if code = m.Run(); code != 0 {
			saveLogs(t)
		}
	})
	if !nodesOK {
		code = 1
	}
	os.Exit(code)
}

func startTroupe(t lab.TB) *testNode {
	h := lab.Start(t, lab.Options{
		Switch: lab.NewSwitch(t), Programs: harness.Programs(t), Hostname: true,
		Settings: fmt.Sprintf("maxPods: %d\nrestartBackoff: 500ms\n%s", kubenode.MaxPods, lab.SlowElections),
	})
	h.LoadImages(preloadedImages...)
	kubeconfig := filepath.Join(h.Dir, "admin.conf")
	must.Succeed(t, os.WriteFile(kubeconfig, []byte(h.Troupe("kubeconfig")), 0o600))
	return connectNode(t, &testNode{
		product: "Troupe", host: h, kubeconfig: kubeconfig, command: h.Command,
		importCommand: func(ctx context.Context, archive string) *exec.Cmd {
			return h.TroupeCommand(ctx, "image", "load", archive)
		},
		restartAgent: func(t lab.TB) {
			h.For(t).Kill()
			h.For(t).Up()
		},
	})
}

func startKubernetes(t lab.TB) *testNode {
	k := kubenode.Start(t, "syncFrequency: 10s", "allowedUnsafeSysctls: [net.*]",
		"featureGates: {KubeletCrashLoopBackOffMax: true}", "crashLoopBackOff: {maxContainerRestartPeriod: 3s}")
	k.LoadImages(preloadedImages...)
	return connectNode(t, &testNode{
		product: "Kubernetes", host: k.Host, kubeconfig: k.Kubeconfig(), command: k.Command, restartAgent: k.RestartKubelet,
		importCommand: func(ctx context.Context, archive string) *exec.Cmd {
			return k.Command(ctx, "ctr", "--namespace=k8s.io", "images", "import", archive)
		},
	})
}

func connectNode(t lab.TB, n *testNode) *testNode {
	var err error
	n.config, err = clientcmd.BuildConfigFromFlags("", n.kubeconfig)
	must.Succeed(t, err)
	n.config.Dial, n.config.QPS, n.config.WarningHandler = n.host.Dial, -1, rest.NoWarnings{}
	n.client, err = kubernetes.NewForConfig(n.config)
	must.Succeed(t, err)
	return n
}

func saveLogs(t lab.TB) {
	dir, troupeHost := harness.LogDir(t, "twin"), []*lab.Host{troupeNode.host}
	harness.SaveLogs(t, dir, harness.Logs{Hosts: troupeHost, Observers: troupeHost})
	for _, daemon := range kubenode.Daemons() {
		kubernetesNode.host.Exec("cp", filepath.Join(kubernetesNode.host.Dir, daemon+".log"), dir)
	}
}
