//go:build integration && long

package dualstack_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func webServiceManifest(name, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}], %s}}\n", name, spec)
}

// waitResponse waits for a response with all the given texts.
func waitResponse(t *testing.T, from *lab.Host, url string, want ...string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, fmt.Sprintf("%s responds with %q", url, want), func() error {
		body, err := e2e.Get(from, url)
		if err != nil {
			body = err.Error()
		}
		if slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(body, text) }) {
			return fmt.Errorf("got %s", body)
		}
		return nil
	})
}

// waitLoadBalancerIPs waits until the object's status has exactly these addresses, in this order.
func waitLoadBalancerIPs(t *testing.T, h *lab.Host, object string, want ...any) {
	t.Helper()
	e2e.WaitOutput(t, h, "<"+strings.TrimSpace(fmt.Sprintln(want...))+">", "get", object, "-o", "jsonpath=<{.status.loadBalancer.ingress[*].ip}>")
}

// A running IPv4 node becomes dual-stack, with pods in fd77:1::/56. The backend echoes each request's headers,
// source ("from:") and destination ("to:"), which show the family that the proxy has used.
func TestDNSAndTheIngressInBothFamilies(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Switch: lab.NewSwitch(t).EnableIPv6()}, "troupe-test")
	client := e2e.OutsideClient(t, h)
	e2e.DeployWeb(t, h, 1)
	h.Troupe("create", "ingress", "web", "--rule=/*=web:80")
	site4, site6 := e2e.URL(h.Addr, 80), e2e.URL(h.Addr6, 80)
	e2e.WaitHTTP(t, client, site4)
	e2e.WaitHTTP(t, client, site6)

	t.Log("the proxy keeps serving while IPv6 is turned on")
	traffic := []*e2e.Traffic{e2e.StartTraffic(t, client, site4), e2e.StartTraffic(t, client, site6)}
	h.End()
	h.Options.Flags = e2e.DualStackFlags()
	h.Up()
	waitLoadBalancerIPs(t, h, "ingress/web", h.Addr, h.Addr6)
	name := e2e.Pods(t, h, "web")[0].Name
	e2e.WaitOutput(t, h, "fd77:1:", "get", "pod", name, "-o", "jsonpath={.status.podIPs}")
	for _, r := range traffic {
		r.WaitResponses(t, 20)
		r.StopAndCheck(t)
	}
	pod := e2e.Pod(t, h, name)
	pod4, pod6 := clusternet.IPv4.PodIP(&pod.Status), clusternet.IPv6.PodIP(&pod.Status)
	h.TroupeIn(webServiceManifest("six", "ipFamilies: [IPv6]")+webServiceManifest("both", "ipFamilyPolicy: RequireDualStack")+
		webServiceManifest("peers", "ipFamilyPolicy: RequireDualStack, clusterIP: None"), "apply", "-f", "-")
	clusterIP := func(f clusternet.Family, namespace, name string) netip.Addr {
		s, err := h.Client().CoreV1().Services(namespace).Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return f.ClusterIP(s)
	}

	t.Log("DNS")
	const svc = ".default.svc.cluster.local."
	reverse := func(a netip.Addr) string {
		name, _ := dns.ReverseAddr(a.String())
		return name
	}
	six, dashed := clusterIP(clusternet.IPv6, "default", "six"), strings.ReplaceAll(pod6.String(), ":", "-")
	// want is the only record's value, or the response code if there is no record.
	for _, q := range []struct {
		name  string
		qtype uint16
		want  any
	}{
		{"six" + svc, dns.TypeAAAA, six},
		{"six" + svc, dns.TypeA, "NOERROR"},
		{"web" + svc, dns.TypeAAAA, "NOERROR"},
		{"both" + svc, dns.TypeA, clusterIP(clusternet.IPv4, "default", "both")},
		{"both" + svc, dns.TypeAAAA, clusterIP(clusternet.IPv6, "default", "both")},
		{"peers" + svc, dns.TypeA, pod4},
		{"peers" + svc, dns.TypeAAAA, pod6},
		{dashed + ".peers" + svc, dns.TypeAAAA, pod6},
		{dashed + ".default.pod.cluster.local.", dns.TypeAAAA, pod6},
		{reverse(six), dns.TypePTR, "six" + svc},
		{reverse(netip.MustParseAddr("fd77:1:0:ff::9")), dns.TypePTR, "NXDOMAIN"},
	} {
		lab.Eventually(t, e2e.Timeout, fmt.Sprint(q), func() error {
			return h.InPod(pod.UID)(func() error {
				m, err := dns.Exchange(new(dns.Msg).SetQuestion(q.name, q.qtype), "10.96.0.10:53")
				if err != nil {
					return err
				}
				got := dns.RcodeToString[m.Rcode]
				if len(m.Answer) > 0 {
					got = dns.Field(m.Answer[0], 1)
				}
				if got != fmt.Sprint(q.want) || len(m.Answer) > 1 || !m.Authoritative {
					return fmt.Errorf("got %s", m)
				}
				return nil
			})
		})
	}

	t.Log("clients and backends of either family")
	h.Troupe("create", "ingress", "families", "--rule=/six=six:80", "--rule=/both=both:80")
	h.Troupe("create", "ingress", "private", "--rule=/private=web:80", "--annotation=nginx.ingress.kubernetes.io/whitelist-source-range="+client.Addr6.String())
	// The proxy connects from the first address of its node's pod CIDR. It reaches the dual-stack Service "both" by
	// IPv4, whatever the client's family.
	waitResponse(t, client, site6+"six", "to: ["+pod6.String(), "from: [fd77:1::1]", "X-Forwarded-For: "+client.Addr6.String(), `for="[`+client.Addr6.String()+`]"`)
	waitResponse(t, client, site4+"six", "to: ["+pod6.String(), "X-Forwarded-For: "+client.Addr.String())
	waitResponse(t, client, site6+"both", "to: "+pod4.String())
	waitResponse(t, client, site4+"private", "403")
	waitResponse(t, client, site6+"private", "request: GET /private")

	t.Log("the ingress's own Service")
	inCluster := netip.AddrPortFrom(clusterIP(clusternet.IPv6, "kube-system", "troupe-ingress"), 80)
	// The zero address accepts any source, so this checks only that the pod gets a response.
	e2e.WaitSource(t, "a pod", h.InPod(pod.UID), inCluster, netip.Addr{})

	t.Log("LoadBalancers without a pool")
	for i, c := range []struct {
		families string
		want     []any
	}{{"IPv4", []any{h.Addr}}, {"IPv6", []any{h.Addr6}}, {"IPv6, IPv4", []any{h.Addr6, h.Addr}}} {
		policy := "SingleStack"
		if len(c.want) == 2 {
			policy = "RequireDualStack"
		}
		name, port := fmt.Sprint("lb", i), 8001+i
		manifest := webServiceManifest(name, "type: LoadBalancer, ipFamilyPolicy: "+policy+", ipFamilies: ["+c.families+"]")
		h.TroupeIn(strings.Replace(manifest, "port: 80,", fmt.Sprint("port: ", port, ","), 1), "apply", "-f", "-")
		waitLoadBalancerIPs(t, h, "service/"+name, c.want...)
		for _, a := range c.want {
			e2e.WaitHTTP(t, client, e2e.URL(a.(netip.Addr), uint16(port)))
		}
	}

	t.Log("a rollout of an IPv6 backend loses no request")
	h.Troupe("patch", "deployment", "web", "-p", `{"spec": {"strategy": {"rollingUpdate": {"maxUnavailable": 0}}}}`)
	rolling := e2e.StartTraffic(t, client, site6+"six")
	h.Troupe("rollout", "restart", "deployment", "web")
	e2e.WaitDeleted(t, h, name)
	rolling.WaitResponses(t, 20)
	rolling.StopAndCheck(t)
}

func TestAnIPv4ClusterRefusesAnIPv6Pool(t *testing.T) {
	t.Parallel()
	h := e2e.NewHost(t, lab.Options{})
	if _, stderr, code := h.TryUp("--address-pool", "fd77:77::200"); code == 0 || !strings.Contains(stderr, "the cluster is not dual-stack") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

// The cluster's node failure timeout is minutes long, so only the probes can move an address. A floating address
// is a virtual IP from the pool that one node at a time holds. The client occupies the pool's first IPv6 address.
func TestFloatingAddressesInBothFamilies(t *testing.T) {
	t.Parallel()
	c := e2e.NewDualStackCluster(t, "--address-pool", "192.168.77.200-192.168.77.209,fd77:77::1:0/112")
	client := c.Host("client")
	client.Exec("ip", "address", "add", "fd77:77::1:0/128", "dev", "eth0", "nodad", "preferred_lft", "0")
	c.Start(1, 2) // one server and two workers
	server := c.Hosts[0]
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	// holder waits until one worker node, other than except, has all the addresses.
	holder := func(except *lab.Host, addresses ...string) (found *lab.Host) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, fmt.Sprint("one node holds ", addresses), func() error {
			for _, found = range c.Hosts[1:] {
				out := found.Exec("ip", "-brief", "address")
				if found != except && !slices.ContainsFunc(addresses, func(a string) bool { return !strings.Contains(out, a+"/") }) {
					return nil
				}
			}
			return fmt.Errorf("the table is %s", server.Troupe("get", "configmap", "troupe-addresses", "-n", "kube-system", "-o", "jsonpath={.data.table}"))
		})
		return found
	}

	t.Log("the API gets the first address that no other host uses")
	config, err := clientcmd.BuildConfigFromFlags("", e2e.Kubeconfig(t, server))
	if err != nil {
		t.Fatal(err)
	}
	config.Host, config.Dial, config.ServerName = "https://[fd77:77::1:1]:7420", client.Dial, ""
	lab.Eventually(t, e2e.Timeout, "the API responds at "+config.Host, func() error {
		_, err := kubernetes.NewForConfigOrDie(config).CoreV1().Namespaces().Get(t.Context(), "default", metav1.GetOptions{})
		return err
	})

	// The label keeps all addresses except the API's off the server, so a worker holds them.
	server.Troupe("label", "node", server.Name, "node.kubernetes.io/exclude-from-external-load-balancers=")
	server.TroupeIn(strings.Replace(e2e.WebManifest(1, "troupe-test"), "      containers:", "      nodeName: "+server.Name+"\n      containers:", 1)+
		webServiceManifest("public", "type: LoadBalancer, ipFamilyPolicy: RequireDualStack, loadBalancerIP: 'fd77:77::1:f00d'"), "apply", "-f", "-")
	// Addresses are allocated in order, unless one is requested. The API has 192.168.77.200 and fd77:77::1:1.
	waitLoadBalancerIPs(t, server, "service/public", "192.168.77.201", "fd77:77::1:f00d")
	server.Troupe("create", "ingress", "web", "--default-backend=web:80")
	waitLoadBalancerIPs(t, server, "ingress/web", "192.168.77.202", "fd77:77::1:2")
	urls := []string{"http://192.168.77.201/", "http://[fd77:77::1:f00d]/", "http://192.168.77.202/", "http://[fd77:77::1:2]/"}
	for _, url := range urls {
		e2e.WaitHTTP(t, client, url)
	}
	first := holder(nil, "192.168.77.201", "fd77:77::1:f00d")
	// A grant is the leader's annotation that assigns an address to a node. The node must not also report that address
	// as one of its own.
	if node := server.Troupe("get", "node", first.Name, "-o", "yaml"); strings.Count(node, "fd77:77::1:f00d") != 1 {
		t.Errorf("the Node has the floating address as more than a grant:\n%s", node)
	}

	t.Log("the kernel keeps the address while the agent restarts")
	traffic := e2e.StartTraffic(t, client, urls[1])
	first.Kill()
	first.Up()
	traffic.WaitResponses(t, 100)
	traffic.StopAndCheck(t)

	t.Log("both addresses leave a node that is cut off")
	c.Net.Cut(first)
	second := holder(first, "192.168.77.201", "fd77:77::1:f00d", "192.168.77.202", "fd77:77::1:2")
	for _, url := range urls {
		e2e.WaitHTTP(t, client, url)
	}
	c.Net.Heal()
	lab.Eventually(t, e2e.Timeout, "the previous holder releases the addresses", func() error {
		if out := first.Exec("ip", "-brief", "address"); strings.Contains(out, "fd77:77::1:") {
			return fmt.Errorf("it has %s", out)
		}
		return nil
	})

	second.Down()
	if out := second.Exec("ip", "-brief", "address"); strings.Contains(out, "fd77:77::1:") {
		t.Errorf("a stopped node has %s", out)
	}
	e2e.WaitHTTP(t, client, urls[1])
}
