//go:build integration && long

package compose

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The app listens on one of its own names, at a published and an undeclared port. It responds with its client's address.
const appBehindProxy = `
services:
  app:
    image: busybox
    init: true
    restart: always
    container_name: my_app
    command:
      - sh
      - -ec
      - |
        mkdir -p /data/cgi-bin
        printf '#!/bin/sh\necho; echo client=$$REMOTE_ADDR.' >/data/cgi-bin/index.cgi
        chmod +x /data/cgi-bin/index.cgi
        own=$$(ping -c1 my_app | sed -n '1s/.*(\(.*\)).*/\1/p')
        httpd -p $${own:?}:81 -h /data
        exec httpd -f -p $$own:80 -h /data
    environment: ["VERSION=${VERSION:-1}"]
    ports: ["8181:80"]
    volumes: ["data:/data"]
  nginx: {<<: *idle, restart: always, depends_on: [app]}
  stranger: {<<: *idle, networks: [other]}
networks: {other: {}}
volumes: {data: {x-troupe: {size: 16Mi}}}`

func TestAddressesOutlastAPod(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{
		"routed":   nil,
		"mesh":     {"--wireguard"},
		"floating": {"--address-pool", "192.168.77.200-192.168.77.209"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := e2e.StartCluster(t, 1, 1, flags...)
			server, worker := cluster.Hosts[0], cluster.Hosts[1]
			visitor := lab.NewHost(t, lab.Options{Switch: cluster.Net})
			server.LoadImages("busybox")
			server.Namespace = "addresses"
			p := newProject(t, server, appBehindProxy)
			p.Troupe("cordon", "m2")
			p.compose("up", "--copy-binds")
			p.Troupe("uncordon", "m2")
			address, proxy := p.lookUp("nginx", "app"), p.podIP("nginx")
			check := func(home, other *lab.Host) {
				t.Helper()
				e2e.WaitOutput(t, server, "client="+proxy+".", "exec", "deployment/nginx", "--", "timeout", "5", "wget", "-qO-", "http://"+address+":81/")
				original := "client=" + visitor.Addr.String() + "."
				if name == "floating" {
					awaitPage(t, visitor, p.Troupe("get", "service", "app-published", "-o", "jsonpath={.status.loadBalancer.ingress[0].ip}"), original)
					return
				}
				awaitPage(t, visitor, home.Addr.String(), original)
				awaitPage(t, visitor, other.Addr.String(), "client=")
			}
			check(server, worker)
			p.expect("the app's restarts", p.Troupe("get", "pod", strings.TrimSpace(p.podOf("app")), "-o", "jsonpath={..restartCount}"), "0")
			p.expect("from another network", p.inside("stranger", "timeout 2 wget -qO- http://"+address+":81/ || echo blocked"), "blocked")

			p.write(".env", "VERSION=2")
			p.expect("replaced by an update", p.replacedBy("up"), "app")
			check(server, worker)

			p.Troupe("volume", "move", "data", "--to", "m2")
			check(worker, server)
			p.expect("the app's address", p.lookUp("nginx", "app"), address)
		})
	}
}

func TestStableAddressesYieldToAQuota(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), "services: {app: *idle, client: *idle}")
	p.Troupe("create", "quota", "few", "--hard=services=2")
	p.Troupe("wait", "quota/few", "--for=jsonpath={.status.used.services}=0")
	p.mentions(p.compose("up"), "raise services in ResourceQuota few by 2")
	p.expect("the app's address", p.lookUp("client", "app"), p.podIP("app"))

	p.Troupe("delete", "quota", "few")
	p.expect("replaced for the new addresses", p.replacedBy("up"), "")
	stable := p.Troupe("get", "service", "app-stable-ip", "-o", "jsonpath={.spec.clusterIP}")
	e2e.WaitOutput(t, p.Host, "from "+stable, "exec", "deployment/client", "--", "ping", "-c1", "app")
	if report := p.Troupe("why"); strings.Contains(report, "stable-ip") {
		t.Errorf("why must not check the placeholder port:\n%s", report)
	}
}

// lookUp returns the address at which a name answers the client's ping.
func (p *project) lookUp(client, name string) string {
	script := fmt.Sprintf(`for i in $(seq 60); do ping -c1 %s >/tmp/ping && break; sleep 1; done; sed -n 's/.* from \(.*\): .*/\1/p' /tmp/ping`, name)
	return strings.TrimSpace(p.inside(client, script))
}

func (p *project) podIP(service string) string {
	return p.Troupe("get", "pod", strings.TrimSpace(p.podOf(service)), "-o", "jsonpath={.status.podIP}")
}

// awaitPage waits until the published port of [appBehindProxy] responds with a text.
func awaitPage(t *testing.T, visitor *lab.Host, address, want string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, address+" responds with "+want, func() error {
		response, err := visitor.HTTP().Get("http://" + address + ":8181/")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		page, err := io.ReadAll(response.Body)
		if err == nil && !strings.Contains(string(page), want) {
			return fmt.Errorf("got %q", page)
		}
		return err
	})
}
