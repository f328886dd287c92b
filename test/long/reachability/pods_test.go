//go:build integration && long

package reachability_test

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab/reachability"
)

// The annotation has no effect until additional networks are enabled.
const podManifest = `apiVersion: v1
kind: Pod
metadata:
  name: %[1]s
  labels: {app: %[1]s, role: %[2]s}
  annotations: {k8s.v1.cni.cncf.io/networks: '[{"name": "lan", "ips": ["%[4]s/24", "%[5]s/64"]}]'}
spec:
  nodeName: %[3]s
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: "troupe-test:1", args: [serve]}]
`

const serviceManifest = `apiVersion: v1
kind: Service
metadata: {name: %[1]s}
spec:
  type: %[2]s
  ipFamilyPolicy: RequireDualStack
  selector: {app: %[1]s}
  ports:
  - {name: tcp, protocol: TCP, port: %[3]d, nodePort: %[4]d}
  - {name: udp, protocol: UDP, port: %[3]d, nodePort: %[4]d}
`

const policyManifest = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: isolated}
spec:
  podSelector: {matchLabels: {role: isolated}}
  policyTypes: [Ingress, Egress]
  ingress: [{from: [{podSelector: {matchLabels: {role: open}}}]}]
`

// backend is a pod with an echo server and its own Service. The test process runs that server in the pod's network
// namespace, which the embedded place describes (cluster_test.go).
type backend struct {
	*place
	clusterIPs addrPair
	nodePort   uint16
}

func (c *cluster) apply(manifest string) { c.server.host.TroupeIn(manifest, "apply", "-f", "-") }

// startOpenPods starts the clients, and the "open" backends, which no NetworkPolicy selects.
func (c *cluster) startOpenPods() {
	batch := podBatch{cluster: c}
	c.client = batch.addPod("client", c.server)
	for _, n := range c.lanNodes() {
		n.open = batch.addBackend("open", n, corev1.ServiceTypeNodePort)
	}
	if n := c.remoteNode; n != nil {
		c.remoteClient, n.open = batch.addPod("client", n), batch.addBackend("open", n, corev1.ServiceTypeLoadBalancer)
	}
	batch.start()
}

// startIsolatedPods creates the policy first, so that it is enforced once the pods run.
func (c *cluster) startIsolatedPods() {
	batch := podBatch{cluster: c, manifests: []string{policyManifest}}
	for _, n := range c.lanNodes() {
		n.isolated = batch.addBackend("isolated", n, corev1.ServiceTypeNodePort)
	}
	batch.start()
}

// podBatch starts pods concurrently. They have no addresses or taps until start returns. A tap is a packet capture
// (taps_test.go).
type podBatch struct {
	cluster   *cluster
	manifests []string
	pods      []*place
	backends  []*backend
}

func (batch *podBatch) addPod(role string, n *node) *place {
	batch.cluster.podCount++
	p := &place{name: role + "-" + n.name, node: n, pod: true, additional: additionalAddrs(batch.cluster.podCount)}
	batch.manifests = append(batch.manifests, fmt.Sprintf(podManifest, p.name, role, n.name, p.additional[0], p.additional[1]))
	batch.pods = append(batch.pods, p)
	return p
}

func (batch *podBatch) addBackend(role string, n *node, serviceType corev1.ServiceType) *backend {
	b := &backend{place: batch.addPod(role, n)}
	b.nodePort = uint16(30000 + batch.cluster.podCount)
	batch.manifests = append(batch.manifests, fmt.Sprintf(serviceManifest, b.name, serviceType, echoPort, b.nodePort))
	batch.backends = append(batch.backends, b)
	return b
}

func (batch *podBatch) start() {
	c := batch.cluster
	c.apply(strings.Join(batch.manifests, "---\n"))
	for _, p := range batch.pods {
		pod := e2e.WaitPod(c.t, c.server.host, p.name, "is ready with two IPs", func(p *corev1.Pod) bool {
			return e2e.IsReady(p) && len(p.Status.PodIPs) == 2
		})
		p.in, p.addrs = p.node.host.InPod(pod.UID), parsePair(pod.Status.PodIPs[0].IP, pod.Status.PodIPs[1].IP)
		p.openTaps(c.t)
	}
	for _, b := range batch.backends {
		c.serve(b)
	}
}

func (c *cluster) serve(b *backend) {
	service, err := c.server.host.Client().CoreV1().Services(metav1.NamespaceDefault).Get(c.t.Context(), b.name, metav1.GetOptions{})
	must.Succeed(c.t, err)
	b.clusterIPs = parsePair(service.Spec.ClusterIPs[0], service.Spec.ClusterIPs[1])
	for family, addr := range b.addrs {
		serveEcho(c.t, b.in, addr)
		if c.mode == reachability.AdditionalNetwork {
			serveEcho(c.t, b.in, b.additional[family])
		}
	}
	c.backends = append(c.backends, b)
}
