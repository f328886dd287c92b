//go:build integration && long

package compose

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// Like a database, the service still writes after the stop signal. It exits when /data/finish exists.
func TestAReplacementWaitsForItsPredecessor(t *testing.T) {
	t.Parallel()
	cluster := e2e.StartCluster(t, 1, 1)
	server, worker := cluster.Hosts[0], cluster.Hosts[1]
	server.LoadImages("busybox")
	server.Troupe("cordon", "m1")
	p := newProject(t, server, `
x-troupe: {size: 16Mi}
services:
  db:
    image: busybox
    restart: always
    stop_grace_period: 10m
    volumes: [/data]
    command:
    - sh
    - -c
    - |
      trap 'until [ -e /data/finish ]; do sleep 1; done; echo stopped >>/data/log; exit' TERM
      echo started >>/data/log
      sleep 3600 & wait`)
	waitLog := func(want string) {
		t.Helper()
		e2e.WaitOutput(t, p.Host, want, "exec", "deployment/db", "--", "sh", "-c", "echo log: $(cat /data/log)")
	}
	p.compose("up")
	waitLog("log: started")
	old := strings.TrimSpace(p.podOf("db"))
	worker.Freeze() // it learns of the deletion only when the replacement exists
	p.Troupe("delete", "pod", old, "--wait=false")
	e2e.WaitOutput(t, p.Host, "Pending", "get", "pods", "-o", "jsonpath={..phase}")
	worker.Thaw()
	replacement := strings.TrimSpace(p.podOf("db"))
	waits := "pod " + old + " is terminating"
	e2e.WaitOutput(t, p.Host, waits, "why", "pod", replacement, "-o", "json")

	t.Log("the wait outlasts an agent restart")
	worker.Kill()
	worker.Up()
	e2e.WaitOutput(t, p.Host, waits, "why", "pod", replacement, "-o", "json")
	p.Troupe("exec", old, "--", "touch", "/data/finish")
	waitLog("log: started stopped started")

	t.Log("running pods share the volume, and a rolling update completes")
	p.Troupe("patch", "deployment", "db", "-p", `{"spec": {"replicas": 2, "strategy": {"type": "RollingUpdate"}}}`)
	waitLog("log: started stopped started started")
	p.Troupe("rollout", "restart", "deployment/db")
	p.Troupe("rollout", "status", "deployment/db")
}
