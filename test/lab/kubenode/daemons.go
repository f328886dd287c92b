package kubenode

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const bridge = "cni0"

// daemonFlags holds each daemon's command line. See [Node.expand] for the variables.
var daemonFlags = map[string]string{
	"containerd": `--config=$DIR/containerd.toml`,
	"etcd":       `--data-dir=/var/lib/etcd`,
	// With etcd 3.4, the size estimates time out again and again, which wastes CPU time.
	"kube-apiserver": `--feature-gates=SizeBasedListCostEstimate=false
		--etcd-servers=http://127.0.0.1:2379 --advertise-address=$ADDRESS --service-cluster-ip-range=$SERVICE_CIDR
		--tls-cert-file=$DIR/serving.crt --tls-private-key-file=$DIR/serving.key --token-auth-file=$DIR/tokens.csv
		--authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction --allow-privileged
		--kubelet-preferred-address-types=InternalIP --service-account-issuer=https://kubernetes.default.svc.cluster.local
		--service-account-key-file=$DIR/accounts.key --service-account-signing-key-file=$DIR/accounts.key`,
	"kube-controller-manager": `--kubeconfig=$DIR/kube-controller-manager.conf --leader-elect=false --secure-port=0
		--use-service-account-credentials --service-account-private-key-file=$DIR/accounts.key --root-ca-file=$DIR/serving.crt
		--flex-volume-plugin-dir=$DIR/flexvolume`,
	"kube-scheduler": `--kubeconfig=$DIR/kube-scheduler.conf --leader-elect=false --secure-port=0`,
	"kubelet":        `--kubeconfig=$DIR/kubelet.conf --config=$DIR/kubelet.yaml --node-ip=$ADDRESS`,
	// The size of the conntrack table would apply to the whole machine.
	"kube-proxy": `--kubeconfig=$DIR/kube-proxy.conf --proxy-mode=nftables --cluster-cidr=$POD_CIDR --conntrack-max-per-core=0 --oom-score-adj=0`,
}

// configFiles holds the daemons' configuration files. No OOM score is lowered, because that needs CAP_SYS_RESOURCE.
var configFiles = map[string]string{
	"containerd.toml": `version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"] # it writes to /opt
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:1"
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$DIR/cni"}
restrict_oom_score_adj = true
disable_apparmor = true # profiles are global
# As in containerd 2.
enable_unprivileged_icmp = true
enable_unprivileged_ports = true
`,
	"cni/pods.conflist": `{"name": "pods", "cniVersion": "1.0.0", "plugins": [
	{"type": "bridge", "bridge": "$BRIDGE", "ipam": {"type": "host-local", "subnet": "$POD_CIDR"}, "isDefaultGateway": true, "hairpinMode": true},
	{"type": "portmap", "capabilities": {"portMappings": true}}
]}`,
	"kubelet.yaml": `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
maxPods: $MAX_PODS
clusterDomain: cluster.local
clusterDNS: [10.96.0.10]
resolvConf: ""
# Only the lab can reach kubelet.
authentication: {anonymous: {enabled: true}}
authorization: {mode: AlwaysAllow}
# Leave the machine unchanged.
cgroupRoot: /$CGROUP
volumePluginDir: $DIR/flexvolume
protectKernelDefaults: true
oomScoreAdj: 0
# Accept any machine, even with a nearly full disk.
failCgroupV1: false
failSwapOn: false
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
`,
}

// Daemons returns the names of the programs that run once on the node.
func Daemons() []string { return slices.Sorted(maps.Keys(daemonFlags)) }

// expand replaces the variables in a flag or configuration file.
func (n *Node) expand(text string) string {
	values := map[string]string{
		"DIR": n.Host.Dir, "ADDRESS": n.Host.Addr.String(), "CGROUP": n.Host.Cgroup,
		"SERVICE_CIDR": serviceCIDR, "POD_CIDR": podCIDR, "BRIDGE": bridge, "MAX_PODS": strconv.Itoa(MaxPods),
	}
	return os.Expand(text, func(name string) string { return values[name] })
}

func (n *Node) writeConfiguration(kubeletSettings []string) {
	files := maps.Clone(configFiles)
	files["kubelet.yaml"] += strings.Join(kubeletSettings, "\n")
	for name, text := range files {
		n.writeFile(name, n.expand(text))
	}
}

// start starts daemons, which run until the node's namespaces end. A failed test prints the ends of their logs.
func (n *Node) start(daemons ...string) {
	for _, name := range daemons {
		log, err := os.OpenFile(n.path(name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
		must.Succeed(n.t, err)
		c := n.Command(context.Background(), name, strings.Fields(n.expand(daemonFlags[name]))...)
		c.Stdout, c.Stderr = log, log
		c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // shields it from Ctrl-C
		err = c.Start()
		log.Close()
		must.Succeed(n.t, err)
		go func() { _ = c.Wait() }() // the log has the reason for an early exit
		n.t.Cleanup(func() {
			if text, err := os.ReadFile(log.Name()); err == nil && n.t.Failed() {
				n.t.Logf("the end of the log of %s:\n%s", name, text[max(0, len(text)-4000):])
			}
		})
	}
}

// RestartKubelet kills kubelet, starts it again and waits until it serves its pods. It may not have mounted their
// volumes again by then: only an update of a volume's files shows that. Errors go to t.
func (n *Node) RestartKubelet(t lab.TB) {
	n = &Node{Host: n.Host, t: t, programs: n.programs, initPID: n.initPID}
	for _, pid := range n.Processes("kubelet") {
		_ = syscall.Kill(pid, syscall.SIGKILL) // a child that kubelet has just forked may be gone
		n.await("kubelet has exited", func(context.Context) error {
			if syscall.Kill(pid, 0) == nil {
				return fmt.Errorf("process %d exists", pid)
			}
			return nil
		})
	}
	n.start("kubelet")
	core := n.Client().CoreV1()
	n.await("kubelet knows the running pods", func(ctx context.Context) error {
		running, err := core.Pods("").List(ctx, metav1.ListOptions{FieldSelector: "status.phase=Running"})
		if err != nil {
			return err
		}
		known, err := core.RESTClient().Get().AbsPath("/api/v1/nodes", n.Host.Name, "proxy/pods").DoRaw(ctx)
		for _, pod := range running.Items {
			if err == nil && !bytes.Contains(known, []byte(pod.UID)) {
				return fmt.Errorf("it lacks %s/%s", pod.Namespace, pod.Name)
			}
		}
		return err
	})
}
