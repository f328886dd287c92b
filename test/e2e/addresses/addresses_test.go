//go:build integration

// Package addresses_test tests floating addresses from a client on the nodes' subnet.
package addresses_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// manifest has two LoadBalancer Services. "taken" requests an address that the client host already uses.
const manifest = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: c, image: troupe-test, imagePullPolicy: IfNotPresent, args: [serve], readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, failureThreshold: 60}}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, loadBalancerIP: 192.168.77.205, externalTrafficPolicy: Local, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: taken}
spec: {type: LoadBalancer, loadBalancerIP: 192.168.77.209, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
`

const (
	ingressURL = "http://192.168.77.201/"
	webURL     = "http://192.168.77.205/"
)

var (
	// The API takes the pool's first address and the ingress the next. The Service web requests its own.
	apiAddress     = netip.MustParseAddr("192.168.77.200")
	ingressAddress = netip.MustParseAddr("192.168.77.201")
	webAddress     = netip.MustParseAddr("192.168.77.205")
)

// site is a cluster and a client on its subnet. A floating address is a virtual IP from the pool, for which one
// node at a time, its holder, answers ARP requests.
type site struct {
	*lab.Cluster
	t      *testing.T
	client *lab.Host
}

// holder waits until exactly one node answers for ip, and it is not one of except.
func (s site) holder(ip netip.Addr, except ...*lab.Host) (holder *lab.Host) {
	s.t.Helper()
	lab.Eventually(s.t, e2e.Timeout, "one node answers for "+ip.String(), func() error {
		answers, err := s.client.WhoAnswers(ip)
		i := slices.IndexFunc(s.Hosts, func(h *lab.Host) bool { return slices.Equal(answers, []netip.Addr{h.Addr}) })
		if i < 0 || slices.Contains(except, s.Hosts[i]) {
			return fmt.Errorf("answers from %v, error %v", answers, err)
		}
		holder = s.Hosts[i]
		return nil
	})
	return holder
}

// moveAddressesTo moves the addresses to h by cordoning all other nodes.
func (s site) moveAddressesTo(h *lab.Host, addresses ...netip.Addr) {
	s.t.Helper()
	others := slices.DeleteFunc(slices.Clone(s.Hosts), func(o *lab.Host) bool { return o == h })
	var names []string
	for _, o := range others {
		names = append(names, o.Name)
	}
	s.Hosts[0].Troupe(append([]string{"cordon"}, names...)...)
	for _, ip := range addresses {
		s.holder(ip, others...)
	}
	s.Hosts[0].Troupe(append([]string{"uncordon"}, names...)...)
}

func (s site) wantNoAddresses(h *lab.Host) {
	s.t.Helper()
	if out := h.Exec("ip", "-o", "address", "show", "label", floating.InterfaceLabel); strings.Contains(out, floating.InterfaceLabel) {
		s.t.Errorf("%s still has floating addresses: %s", h.Name, out)
	}
}

// kubeconfig returns the client's configuration from a new kubeconfig. It omits the TLS server
// name, so that the certificate must have the floating address.
func (s site) kubeconfig(h *lab.Host) *rest.Config {
	s.t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", e2e.Kubeconfig(s.t, h))
	if err != nil || config.Host != "https://192.168.77.200:7420" {
		s.t.Fatalf("the kubeconfig has %v, error %v", config, err)
	}
	config.Dial, config.ServerName, config.Timeout = s.client.Dial, "", 2*time.Second
	return config
}

func (s site) waitForAPI(config *rest.Config) {
	s.t.Helper()
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		s.t.Fatal(err)
	}
	lab.Eventually(s.t, e2e.Timeout, "the API responds at "+config.Host, func() error {
		_, err := client.CoreV1().Namespaces().Get(s.t.Context(), "default", metav1.GetOptions{})
		return err
	})
}

// The leader probes each holder by ARP. The cluster's node failure timeout is minutes long, so only those probes can
// detect a lost holder. The test starts with one node on 192.168.77.0/24, and then adds two servers and a worker
// (Hosts[3]).
func TestFloatingAddresses(t *testing.T) {
	t.Parallel()
	c := lab.NewClusterWithoutConsul(t)
	c.Settings = lab.SlowFailureDetection
	client, first := c.Host("client"), c.Host("m1")
	client.Exec("ip", "address", "add", "192.168.77.209/32", "dev", "eth0")
	first.Options.Flags = append(first.Options.Flags, "--address-pool", "192.168.77.200-192.168.77.209")
	first.Up()
	c.Hosts = append(c.Hosts, first)
	run := func(name string, f func(t *testing.T, s site)) {
		if !t.Run(name, func(t *testing.T) { f(t, site{c.For(t), t, client.For(t)}) }) {
			t.FailNow()
		}
	}

	run("a single node holds its addresses until troupe down", func(t *testing.T, s site) {
		h := s.holder(apiAddress)
		s.waitForAPI(s.kubeconfig(h))
		h.Kill()
		s.holder(apiAddress)
		h.Down()
		s.wantNoAddresses(h)
	})

	first.Up()
	for i, role := range []string{"server", "server", "node"} {
		h := c.Host(fmt.Sprint("m", i+2))
		c.Invite(h, role)
		h.Up()
		c.Hosts = append(c.Hosts, h)
	}
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}

	run("a Service gets the address that it requests", func(t *testing.T, s site) {
		s.holder(apiAddress)
		if _, warnings, code := s.Hosts[0].TryTroupe(manifest, "apply", "-f", "-"); code != 0 || warnings != "" {
			t.Fatalf("apply: exit code %d: %s", code, warnings)
		}
		s.Hosts[0].Troupe("rollout", "status", "daemonset", "web", "--timeout=3m")
		if body := e2e.WaitHTTP(t, s.client, webURL); !strings.Contains(body, "from: "+s.client.Addr.String()+":") {
			t.Errorf("the pod does not see the client's address:\n%s", body)
		}
		e2e.WaitOutput(t, s.Hosts[0], "192.168.77.205", "get", "service", "web")
		e2e.WaitOutput(t, s.Hosts[0], "192.168.77.209 is used by a host on the network", "get", "events", "--field-selector", "reason=AddressTaken")
	})

	run("the ingress gets an address", func(t *testing.T, s site) {
		s.Hosts[0].Troupe("create", "ingress", "web", "--default-backend=web:80")
		e2e.WaitOutput(t, s.Hosts[0], ingressAddress.String(), "get", "ingress", "web")
		e2e.WaitHTTP(t, s.client, ingressURL)
		if body := e2e.WaitHTTP(t, s.client, webURL); strings.Contains(body, "X-Forwarded-For") {
			t.Errorf("the ingress has taken port 80 of the Service's address:\n%s", body)
		}
	})

	run("traffic flows while the holder's agent restarts", func(t *testing.T, s site) {
		worker := s.Hosts[3]
		s.moveAddressesTo(worker, webAddress, ingressAddress)
		e2e.WaitHTTP(t, s.client, webURL)
		e2e.WaitHTTP(t, s.client, ingressURL)
		traffic, proxied := e2e.StartTraffic(t, s.client, webURL), e2e.StartTraffic(t, s.client, ingressURL)
		worker.Kill()
		// StartTraffic sends at most 600 requests a second, so the agent stays down for more than a second.
		traffic.WaitResponses(t, 700)
		worker.Up()
		traffic.WaitResponses(t, 300)
		traffic.StopAndCheck(t)
		proxied.StopAndCheck(t)
		// With externalTrafficPolicy Local, only the holder's pod responds. A second pod would mean a second holder.
		if pods := traffic.Responses(); len(pods) != 1 || s.holder(webAddress) != worker {
			t.Errorf("the address has moved: responses %v", pods)
		}
	})

	run("a leader that is cut off loses its addresses", func(t *testing.T, s site) {
		lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return s.Voters(s.Hosts[0], 3) })
		config := s.kubeconfig(s.Hosts[1])
		leader := s.Leader(s.Hosts[0])
		s.moveAddressesTo(leader, apiAddress, ingressAddress, webAddress)
		s.Net.Cut(leader)
		s.holder(webAddress, leader)
		s.holder(apiAddress, leader)
		s.holder(ingressAddress, leader)
		e2e.WaitHTTP(t, s.client, webURL)
		s.waitForAPI(config)

		s.Net.Heal()
		s.holder(ingressAddress, leader)
		s.holder(webAddress, leader)
		s.holder(apiAddress, leader)
		e2e.WaitHTTP(t, s.client, webURL)
		lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return s.Voters(s.Hosts[0], 3) })
	})

	run("leave and down hand the addresses over", func(t *testing.T, s site) {
		worker, server := s.Hosts[3], s.Hosts[2]
		s.moveAddressesTo(worker, webAddress)
		worker.Troupe("leave", "--purge", "--data-dir", worker.Data, "--run-dir", worker.Run)
		s.wantNoAddresses(worker)
		s.Hosts = s.Hosts[:3]

		s.moveAddressesTo(server, apiAddress, webAddress)
		server.Down()
		s.wantNoAddresses(server)
		s.holder(webAddress, server)
		s.holder(apiAddress, server)
		e2e.WaitHTTP(t, s.client, webURL)
	})
}
