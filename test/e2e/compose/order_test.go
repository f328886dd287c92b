//go:build integration

package compose

import (
	"regexp"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// Both services log to a directory of the node. db is slow to start and app is slow to stop, so the log has
// the right order only if the commands wait.
func TestUpAndDown(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t).For(t)
	h.Namespace = "new-project" // which "up" must create
	p := newProject(t, h, `
services:
  db:
    image: busybox
    command: sh -c 'trap "echo db stops >>/log/order; exit" TERM; sleep 2; echo db starts >>/log/order; touch /data/ready; sleep 3600 & wait'
    healthcheck: {test: test -e /data/ready, interval: 1s, retries: 100}
    volumes: ["./log:/log", "data:/data"]
  app:
    image: busybox
    command: sh -c 'trap "sleep 2; echo app stops >>/log/order; exit" TERM; echo app starts >>/log/order; sleep 3600 & wait'
    healthcheck: {test: grep app /log/order, interval: 1s, retries: 100}
    stop_grace_period: 2m
    environment: {PASSWORD: secret}
    volumes: ["./log:/log"]
    depends_on: {db: {condition: service_healthy}}
volumes: {data: {}}`)
	p.compose("up", "-d", "--wait")
	if out := p.compose("up"); regexp.MustCompile(`created|configured|deleted`).MatchString(out) {
		t.Error("the second run changed an object")
	}
	p.compose("down")
	p.expect("order", p.read("log/order"), "db starts  app starts  app stops  db stops")
	p.expect("objects after down", p.names("all,secrets,networkpolicies,pvc"), "data")
	p.compose("down", "-v")
	p.expect("PVCs after down -v", p.names("pvc"), "")
	p.expect("namespace", p.Troupe("get", "namespace", p.Namespace, "-o", "jsonpath={.status.phase}"), "Active")
}
