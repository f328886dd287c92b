//go:build integration && long

package compose

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

func TestStopAndStartKeepTheContainers(t *testing.T) {
	t.Parallel()
	p := newTenantProject(t, `
services:
  db: {<<: *idle, restart: always, healthcheck: {test: "true", interval: 1s}}
  web: {<<: *idle, restart: always, ports: ["18096:80"], depends_on: {db: {condition: service_healthy}}}`)
	p.compose("up")
	p.Troupe("create", "ingress", "web", "--rule", "shop.test/*=web-published:18096")
	hostname := p.inside("db", "hostname | tee /etc/app.conf")
	pods := p.compose("ps", "-q")

	p.expect("stop", p.compose("stop"), "web: stopping web: stopped db: stopping db: stopped")
	p.expect("running containers", p.compose("ps", "-q"), "")
	p.mentions(p.compose("ps", "-a"), "Exited (")
	p.mentions(p.Troupe("why", "deployment/web"), "is stopped")
	if problems := p.Troupe("why"); strings.Contains(problems, "web") || strings.Contains(problems, "db") {
		t.Errorf("want no stopped service among the problems:\n%s", problems)
	}
	p.expect("start", p.compose("start", "web"), "db: started web: waiting until db is healthy web: started")

	for _, command := range [][]string{{"up"}, {"restart", "db"}, {"run", "--rm", "-T", "web", "true"}} {
		p.compose("stop", "db")
		p.compose(command...)
		p.expect("pods after "+command[0], p.compose("ps", "-q"), pods)
		p.expect("file after "+command[0], p.inside("db", "cat /etc/app.conf"), hostname)
	}

	p.compose("stop", "db")
	p.compose("up", "--force-recreate", "db")
	p.expect("host name of a new pod", p.inside("db", "test ! -e /etc/app.conf; hostname"), hostname)
}

func TestAScriptThatFinishesAfterUpDoesNotRunAgain(t *testing.T) {
	t.Parallel()
	p := newTenantProject(t, `
services:
  script: {image: busybox, init: true, command: "sh -c 'echo run >>/runs; until rm /finish; do sleep 1; done; sleep 1'"}`)
	p.compose("up")
	p.inside("script", "touch /finish")
	e2e.WaitOutput(t, p.Host, "Stopped", "get", "pods")
	p.compose("start")
	p.expect("runs", p.inside("script", "cat /runs"), "run run")
}
