package main

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

// A sleeping workload was scaled to zero while idle. Commands that need a pod must say so instead of waiting for one.
// No controller runs here, so the test sets the annotations itself. has (troupe_test.go) expects success; failed
// expects an exit code and texts on standard error.
func TestContainerCommandsReportASleepingWorkload(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, containers(t))
	run := func(line string) result { return troupe(t, s.Socket, "", strings.Fields(line)...) }
	run("create deployment web --image web").has(t)
	run("expose deployment web --port 80").has(t)
	run("annotate deployment web troupe.sh/sleeping-since=2026-01-01T00:00:00Z --warnings-as-errors").has(t)
	troupe(t, s.Socket, "", "annotate", "service", "web", "troupe.sh/sleep-state=Sleeping 1m0s").has(t)
	for _, target := range []string{"deployment/web", "service/web"} {
		for _, line := range []string{"exec % -- true", "attach %", "logs %", "logs % --all-pods", "port-forward % :80"} {
			run(strings.Replace(line, "%", target, 1)).failed(t, 1, target+" is sleeping", "troupe rollout restart")
		}
	}
}
