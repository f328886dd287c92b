//go:build integration && long

package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func TestOnlyAHealthyVersionOutlastsAnUnhealthyUpdate(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), "")
	define := func(version, check string) {
		p.define(`services: {worker: {<<: *idle, scale: 2, annotations: {version: "` + version + `"}, healthcheck: {test: "` + check + `", interval: 1s}}}`)
	}
	versions := func() string {
		return p.Troupe("get", "pods", "--sort-by", ".metadata.annotations.version",
			"-o", `go-template={{range .items}}{{if not .metadata.deletionTimestamp}}{{.metadata.annotations.version}} {{end}}{{end}}`)
	}
	define("1", "false")
	p.compose("up")
	define("2", "false")
	p.compose("up")
	p.expect("versions", versions(), "2 2")
	define("3", "true")
	p.compose("up", "--wait")
	define("4", "false")
	for range 2 {
		p.fails("up", "--wait-timeout", "8")
		p.expect("versions", versions(), "3 3 4")
	}
}

func TestAServiceWithAPublishedPortFailsOver(t *testing.T) {
	t.Parallel()
	cluster := e2e.StartDetectingCluster(t, 1, 1, "")
	server, worker := cluster.Hosts[0], cluster.Hosts[1]
	server.LoadImages("busybox")
	server.Namespace = "site"
	p := newProject(t, server, `
services:
  web: {image: busybox, init: true, command: httpd -f -h /etc, ports: ["8080:80"], extra_hosts: [host=host-gateway]}
  db: {<<: *idle, volumes: [/data]}`)
	server.Troupe("cordon", server.Name)
	p.compose("up")
	server.Troupe("uncordon", server.Name)
	e2e.WaitHTTP(t, server, "http://127.0.0.1:8080/hosts") // although the pod is on the worker
	elsewhere := *p
	elsewhere.flags = []string{"--kubeconfig", e2e.Kubeconfig(t, server), "-n", p.Namespace}
	pod := p.podOf("web")
	for _, elsewhere.Host = range []*lab.Host{worker, cluster.Host("laptop")} {
		elsewhere.compose("up")
		p.expect("the pod after up on "+elsewhere.Name, p.podOf("web"), pod)
	}

	worker.Unplug()
	lab.Eventually(t, e2e.Timeout, "the service responds at localhost again", func() error { // without the fast failover, it would take 300 seconds
		_, err := e2e.Get(server, "http://127.0.0.1:8080/hosts")
		return err
	})
	p.useEditRole()
	lab.Eventually(t, e2e.Timeout, "ps and ls report the lost node", func() error {
		out := p.compose("ps") + p.compose("ls")
		if !strings.Contains(out, "Unknown (node is unreachable)") || !strings.Contains(out, "node unreachable(1), running(1)") {
			return fmt.Errorf("got %s", out)
		}
		return nil
	})
}
