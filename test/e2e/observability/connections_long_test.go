//go:build integration && long

package observability_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The diagnostic command "troupe why" uses the connections that pods have attempted. db keeps crashing. web calls the
// missing Service collector once, and returns status 500 whenever it cannot reach db. The helper why takes the
// command's arguments, and waits for the texts in order (why_test.go). shows does the same for a dashboard page, in any
// order.
func TestWhyFollowsRealConnections(t *testing.T) {
	t.Parallel()
	c := e2e.NewDualStackCluster(t)
	c.Start(1, 1) // one server and one worker
	h, worker := c.Hosts[0], c.Hosts[1]
	worker.LoadImages("busybox")
	h.Troupe("cordon", h.Name) // so that the evidence comes from another node
	deploy := func(name, script string) {
		h.Troupe("create", "deployment", name, "--image=busybox", "--", "sh", "-c", script)
	}
	deploy("db", "echo the data files are too old; exit 1")
	h.Troupe("expose", "deployment", "db", "--port=5432", `--overrides={"spec":{"ipFamilies":["IPv6"]}}`)
	deploy("web", `mkdir -p /www/cgi-bin; cd /www; printf '#!/bin/sh\nnc db 5432 || echo Status: 500 Error; echo' >cgi-bin/a; chmod +x cgi-bin/a
		nc collector 4317; exec httpd -f -p 8080`)
	h.Troupe("expose", "deployment", "web", "--port=8080")
	h.Troupe("create", "ingress", "web", "--rule=/*=web:8080")

	t.Log("a failed connection of an app that works is a hint")
	h.Troupe("rollout", "status", "deployment/web")
	why(t, h, "deployment web --exit-code", "cannot resolve the name collector", "no such Service")

	t.Log("an Ingress leads through the failing app to its database")
	url := "http://" + e2e.Pods(t, h, "web")[0].Status.HostIP + "/cgi-bin/a"
	for range 10 {
		lab.Eventually(t, e2e.Timeout, "the app fails", func() error {
			response, err := h.HTTP().Get(url)
			if err != nil {
				return err
			}
			response.Body.Close()
			if response.StatusCode != http.StatusInternalServerError {
				return fmt.Errorf("status %s", response.Status)
			}
			return nil
		})
	}
	why(t, h, "ingress web", "cannot connect to db:5432 (refused", "service db", "too old")

	t.Log("the dashboard draws that chain, and the app is red although its pod is ready")
	_, shows := openDashboard(t, h)
	shows("app?of=ingresses.networking.k8s.io/default/web", "Cause, in", "too old", "✕ 5432 refused", "selects db: fails", "connects to collector")
	shows("deployments.apps?q=web", "state bad", "1 of 1")
	shows("object?of=namespaces/default", "too old", "App map")

	t.Log("attempts outlast the agent")
	worker.End()
	worker.Up()
	why(t, h, "deployment web", "cannot connect to db:5432 (refused")

	t.Log("the attempts of a pod outlast its sandbox")
	h.Troupe("run", "once", "--image=busybox", "--restart=Never", "--", "nc", "::1", "5432")
	// The advice names db, because that Service has the port that the pod tried on localhost.
	why(t, h, "pod once", "Failed", "cannot connect to localhost:5432", "host name db")

	t.Log("a pod in the host's network reveals nothing")
	h.Troupe("run", "host", "--image=busybox", "--restart=Never", `--overrides={"spec":{"hostNetwork":true}}`, "--", "nc", "127.0.0.1", "5432")
	why(t, h, "pod host", "has exited")
	if out := h.Troupe("why", "pod", "host"); strings.Contains(out, "cannot connect to") {
		t.Errorf("the host's connections appear: %s", out)
	}

	t.Log("a hung app has connections in its accept queue")
	deploy("hung", `httpd -f -p 8080 & pid=$!; until netstat -lnt | grep -q :8080; do :; done
		kill -STOP $pid; until grep -q stopped /proc/$pid/status; do :; done
		for i in 1 2 3 4 5 6; do sleep 900 | nc 127.0.0.1 8080 & done; wait`)
	why(t, h, "deployment hung", "has not accepted 6 connections that wait on port 8080")
}
