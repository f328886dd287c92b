// Package kubenode runs a real single-node Kubernetes cluster on a lab host, for comparisons with Troupe. It needs
// root, Debian's CNI plugins and the output of "make build images kubernetes".
//
// The node has etcd, the control plane, kubelet, kube-proxy and containerd, but no cluster DNS, metrics-server or
// StorageClass. It may load kernel modules, but changes nothing else outside its namespaces, directory and cgroup.
package kubenode

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// MaxPods is the node's capacity.
const MaxPods = 250

const (
	serviceCIDR  = "10.96.0.0/16"
	apiServiceIP = "10.96.0.1"
	podCIDR      = "10.244.0.0/24"

	waitTimeout = 5 * time.Minute // for each step, even on a heavily loaded machine
)

// Node is a running Kubernetes node.
type Node struct {
	// Host provides the node's name, address and network namespace. It runs no agent.
	Host *lab.Host

	t        lab.TB
	programs string // the directory with Kubernetes' programs
	initPID  int    // of process 1 in the node's namespaces
}

// Start returns a node that accepts pods and routes Services. It is removed when the test ends. kubeletSettings are
// further lines of kubelet's configuration file.
func Start(t lab.TB, kubeletSettings ...string) *Node {
	t.Helper()
	n := &Node{t: t}
	root, err := lab.Root()
	must.Succeed(n.t, err)
	n.programs = filepath.Join(root, "bin", "kubernetes")
	if _, err := os.Stat(filepath.Join(n.programs, "kubelet")); err != nil {
		t.Fatalf(`%v: run "make kubernetes"`, err)
	}
	n.Host = lab.NewHost(t, lab.Options{Switch: lab.NewSwitch(t)})
	n.writeCredentials()
	n.writeConfiguration(kubeletSettings)
	n.createNamespaces()

	n.start("containerd", "etcd", "kube-apiserver")
	client := n.Client()
	n.await("containerd responds", func(ctx context.Context) error { return n.Command(ctx, "ctr", "version").Run() })
	n.LoadImages("pause")
	n.await("kube-apiserver is ready", func(ctx context.Context) error { return client.RESTClient().Get().AbsPath("/readyz").Do(ctx).Error() })

	n.start("kube-controller-manager", "kube-scheduler", "kubelet")
	n.await("the node is schedulable", func(ctx context.Context) error {
		node, err := client.CoreV1().Nodes().Get(ctx, n.Host.Name, metav1.GetOptions{})
		if err == nil && len(node.Spec.Taints) > 0 { // a new Node is tainted until it is Ready
			err = fmt.Errorf("it has the taints %v", node.Spec.Taints)
		}
		return err
	})
	n.await("the default ServiceAccount exists", func(ctx context.Context) error {
		_, err := client.CoreV1().ServiceAccounts("default").Get(ctx, "default", metav1.GetOptions{})
		return err
	})

	n.start("kube-proxy")
	n.await("kube-proxy routes Services", func(ctx context.Context) error {
		conn, err := n.Host.Dial(ctx, "tcp", apiServiceIP+":443")
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return n
}

// Kubeconfig returns the path of an administrator's kubeconfig, which works in the host's network namespace.
func (n *Node) Kubeconfig() string { return n.path("admin.conf") }

// Config returns an administrator's client configuration, without a rate limit.
func (n *Node) Config() *rest.Config {
	n.t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", n.Kubeconfig())
	must.Succeed(n.t, err)
	config.Dial, config.QPS = n.Host.Dial, -1
	return config
}

// Client returns an administrator's clientset.
func (n *Node) Client() *kubernetes.Clientset {
	n.t.Helper()
	client, err := kubernetes.NewForConfig(n.Config())
	must.Succeed(n.t, err)
	return client
}

// LoadImages imports the named test images.
func (n *Node) LoadImages(names ...string) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	for _, name := range names {
		if out, err := n.Command(ctx, "ctr", "--namespace=k8s.io", "images", "import", lab.Image(n.t, name)).CombinedOutput(); err != nil {
			n.t.Fatalf("import the image %s into Kubernetes: %v: %s", name, err, out)
		}
	}
}

func (n *Node) await(what string, check func(context.Context) error) {
	n.t.Helper()
	lab.Eventually(n.t, waitTimeout, what, func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		return check(ctx)
	})
}

// path returns the path of one of the node's files, which is the same inside and outside its namespaces.
func (n *Node) path(name string) string { return filepath.Join(n.Host.Dir, name) }

func (n *Node) writeFile(name, text string) {
	n.t.Helper()
	must.Succeed(n.t, os.MkdirAll(filepath.Dir(n.path(name)), 0o755))
	must.Succeed(n.t, os.WriteFile(n.path(name), []byte(text), 0o600))
}
