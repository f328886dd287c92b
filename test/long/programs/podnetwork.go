package main

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// podNetwork checks Troupe's network features on the pod network of a CNI add-on, in each IP
// family that the hosts have.
type podNetwork struct {
	site
	client *lab.Host // outside the cluster
}

const (
	podPort  = 8080
	hostPort = 8088
	nodePort = 30080
)

// serverOn returns the name of a node's pod behind the Service "server".
func serverOn(h *lab.Host) string { return "server-" + h.Name }

// strangerOn returns the name of a node's pod that the NetworkPolicy does not allow.
func strangerOn(h *lab.Host) string { return "stranger-" + h.Name }

func (n podNetwork) createPods() {
	for _, h := range n.hosts {
		n.apply(fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %[1]s, labels: {app: server}}
spec:
  nodeSelector: {kubernetes.io/hostname: %[3]s}
  containers: [{name: web, image: "troupe-test:1", ports: [{containerPort: %[4]d, hostPort: %[5]d}], readinessProbe: {httpGet: {port: %[4]d}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: %[2]s}
spec:
  nodeSelector: {kubernetes.io/hostname: %[3]s}
  containers: [{name: web, image: "troupe-test:1"}]
`, serverOn(h), strangerOn(h), h.Name, podPort, hostPort))
	}
	n.apply(fmt.Sprintf(`
apiVersion: v1
kind: Service
metadata: {name: server}
spec:
  type: NodePort
  ipFamilyPolicy: PreferDualStack
  selector: {app: server}
  ports: [{port: 80, targetPort: %d, nodePort: %d}]
`, podPort, nodePort))
}

func (n podNetwork) check() {
	n.checkPods()
	n.checkService()
	n.checkDNS()
	n.checkNodePorts()
	n.checkIngress()
	n.checkNetworkPolicy()
	n.checkScaleToZero()
}

// checkPods connects pods on the same node and on different nodes, which see each other's addresses.
func (n podNetwork) checkPods() {
	for _, from := range n.hosts {
		sources := n.podIPs(strangerOn(from))
		for _, to := range n.hosts {
			for i, addr := range n.podIPs(serverOn(to)) {
				source, _ := strings.CutSuffix(netip.AddrPortFrom(sources[i], 0).String(), "0")
				n.expect(n.fromPod(strangerOn(from), addr, podPort), "host: "+serverOn(to), "from: "+source)
			}
		}
	}
}

// checkService reaches every endpoint by the cluster IPs: from hosts, pods and the endpoints themselves.
func (n podNetwork) checkService() {
	for _, addr := range n.clusterIPs("server") {
		for _, h := range n.hosts {
			n.expectEveryServer(fromHost(h, addr, 80))
			n.expectEveryServer(n.fromPod(strangerOn(h), addr, 80))
			n.expectEveryServer(n.fromPod(serverOn(h), addr, 80))
		}
	}
}

func (n podNetwork) checkDNS() {
	want := strings.Fields(n.field("{.spec.clusterIPs[*]}", "service/server"))
	for _, h := range n.hosts {
		n.expect(n.inPod(strangerOn(h), "troupe-test", "resolve", "server"), want...)
	}
}

// checkNodePorts calls each node's host port and node port from outside the cluster.
func (n podNetwork) checkNodePorts() {
	for _, h := range n.hosts {
		for _, addr := range hostIPs(h) {
			n.expect(fromHost(n.client, addr, hostPort), "host: "+serverOn(h))
			n.expectEveryServer(fromHost(n.client, addr, nodePort))
		}
	}
}

func (n podNetwork) checkIngress() {
	n.apply(`
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: server}
spec:
  rules: [{http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: server, port: {number: 80}}}}]}}]
`)
	for _, h := range n.hosts {
		for _, addr := range hostIPs(h) {
			n.expectEveryServer(fromHost(n.client, addr, 80))
		}
	}
}

// checkNetworkPolicy lets the servers accept only each other, and then deletes that policy.
func (n podNetwork) checkNetworkPolicy() {
	n.apply(`
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: server}
spec:
  podSelector: {matchLabels: {app: server}}
  ingress: [{from: [{podSelector: {matchLabels: {app: server}}}]}]
`)
	target := n.hosts[len(n.hosts)-1]
	for _, addr := range n.podIPs(serverOn(target)) {
		for _, h := range n.hosts {
			n.expectBlocked(n.fromPod(strangerOn(h), addr, podPort))
			n.expect(n.fromPod(serverOn(h), addr, podPort), "host: "+serverOn(target))
		}
	}
	for _, addr := range n.clusterIPs("server") {
		n.expectBlocked(n.fromPod(strangerOn(target), addr, 80))
		n.expectEveryServer(n.fromPod(serverOn(target), addr, 80))
	}
	n.Troupe("delete", "networkpolicy", "server")
	for _, addr := range n.podIPs(serverOn(target)) {
		n.expect(n.fromPod(strangerOn(target), addr, podPort), "host: "+serverOn(target))
	}
}

// checkScaleToZero wakes a Deployment with a single request, from a pod on the new pod's node and
// from one on another node.
func (n podNetwork) checkScaleToZero() {
	home := n.hosts[len(n.hosts)-1]
	n.web("sleeper", 1)
	n.Troupe("patch", "service", "sleeper", "-p", `{"spec": {"ipFamilyPolicy": "PreferDualStack"}}`)
	n.Troupe("patch", "deployment", "sleeper", "-p", fmt.Sprintf(`{"spec": {"template": {"spec": {"nodeSelector": {"kubernetes.io/hostname": %q}}}}}`, home.Name))
	n.Troupe("annotate", "deployment", "sleeper", "troupe.sh/scale-to-zero-after=2s")
	for _, addr := range n.clusterIPs("sleeper") {
		for _, h := range []*lab.Host{n.hosts[0], home} {
			n.eventually("the Deployment sleeps", func() error {
				if pods := n.field("{.items[*].metadata.name}", "pods", "-l", "app=sleeper"); pods != "" {
					return fmt.Errorf("it has the pods %s", pods)
				}
				return has("Sleeping")([]byte(n.Troupe("get", "deployment", "sleeper")))
			})
			wake := n.inPod(strangerOn(h), "timeout", "100", "wget", "-qO-", httpURL(addr, 80))
			if body, err := wake.send(); err != nil || !strings.Contains(body, "host: sleeper-") {
				n.t.Fatalf("%s: got %q, %v", wake.name, body, err)
			}
		}
	}
}

func (n podNetwork) podIPs(pod string) []netip.Addr {
	return n.addresses("{.status.podIPs[*].ip}", "pod/"+pod)
}

func (n podNetwork) clusterIPs(service string) []netip.Addr {
	return n.addresses("{.spec.clusterIPs[*]}", "service/"+service)
}

// addresses returns the addresses in an object's field, which must have one of each IP family.
func (n podNetwork) addresses(path, object string) (all []netip.Addr) {
	for text := range strings.FieldsSeq(n.field(path, object)) {
		addr, err := netip.ParseAddr(text)
		must.Succeed(n.t, err)
		all = append(all, addr)
	}
	if !slices.EqualFunc(all, hostIPs(n.Host), func(a, b netip.Addr) bool { return a.Is6() == b.Is6() }) {
		n.t.Fatalf("%s has the addresses %v, want the IP families of %v", object, all, hostIPs(n.Host))
	}
	return all
}

func hostIPs(h *lab.Host) []netip.Addr {
	if h.Addr6.IsValid() {
		return []netip.Addr{h.Addr, h.Addr6}
	}
	return []netip.Addr{h.Addr}
}

// request is a network request that can be repeated.
type request struct {
	name string
	send func() (response string, err error)
}

func httpURL(addr netip.Addr, port uint16) string {
	return fmt.Sprintf("http://%s/", netip.AddrPortFrom(addr, port))
}

func fromHost(h *lab.Host, addr netip.Addr, port uint16) request {
	return request{fmt.Sprintf("%s from host %s", httpURL(addr, port), h.Name), func() (string, error) {
		response, err := h.HTTP().Get(httpURL(addr, port))
		if err != nil {
			return "", err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if response.StatusCode != http.StatusOK {
			return "", fmt.Errorf("%s: %s", response.Status, body)
		}
		return string(body), err
	}}
}

func (n podNetwork) fromPod(pod string, addr netip.Addr, port uint16) request {
	return n.inPod(pod, "timeout", "3", "wget", "-qO-", httpURL(addr, port))
}

func (n podNetwork) inPod(pod string, command ...string) request {
	return request{fmt.Sprintf("%q in pod %s", strings.Join(command, " "), pod), func() (string, error) {
		out, stderr, code := n.TryTroupe("", append([]string{"exec", pod, "--"}, command...)...)
		if code != 0 {
			return "", fmt.Errorf("exit code %d: %s", code, stderr)
		}
		return out, nil
	}}
}

// expect waits for a response with all the texts.
func (n podNetwork) expect(r request, texts ...string) {
	n.eventually(r.name, func() error {
		response, err := r.send()
		if err != nil {
			return err
		}
		return has(texts...)([]byte(response))
	})
}

// expectEveryServer repeats r until the server of each node has responded.
func (n podNetwork) expectEveryServer(r request) {
	var all string
	var want []string
	for _, h := range n.hosts {
		want = append(want, "host: "+serverOn(h))
	}
	n.eventually(r.name, func() error {
		response, err := r.send()
		if err != nil {
			return err
		}
		all += response
		return has(want...)([]byte(all))
	})
}

// expectBlocked waits until r, a result of fromPod, is terminated by its timeout.
func (n podNetwork) expectBlocked(r request) {
	n.eventually(r.name+" is blocked", func() error {
		response, err := r.send()
		if err == nil {
			return fmt.Errorf("got the response %s", response)
		}
		return has("exit code 143")([]byte(err.Error()))
	})
}
