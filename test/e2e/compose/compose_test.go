//go:build integration

// Package compose tests "troupe compose" on real nodes.
package compose

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func TestMain(m *testing.M) { os.Exit(e2e.RunWithSharedNode(m, "busybox")) }

// project is a directory with a Compose file, and the host on which its commands run.
type project struct {
	*lab.Host // its Namespace is the project's name
	t         *testing.T
	dir       string
	flags     []string // of every "troupe compose"
}

// newProject writes the Compose file of a project that is named after h.Namespace.
func newProject(t *testing.T, h *lab.Host, file string) *project {
	p := &project{Host: h, t: t, dir: filepath.Join(t.TempDir(), h.Namespace)}
	p.define(file)
	return p
}

// define replaces the Compose file. In it, "<<: *idle" is a BusyBox container that runs until it is stopped.
func (p *project) define(file string) {
	p.write("compose.yaml", `x-idle: &idle {image: busybox, command: "sh -c 'trap exit TERM; sleep 3600 & wait'"}`+"\n"+file)
}

func (p *project) write(name, content string) {
	p.t.Helper()
	file := filepath.Join(p.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(content), 0o755)); err != nil {
		p.t.Fatal(err)
	}
}

func (p *project) read(name string) string {
	p.t.Helper()
	content, err := os.ReadFile(filepath.Join(p.dir, name))
	if err != nil {
		p.t.Fatal(err)
	}
	return string(content)
}

func (p *project) command(args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(p.t.Context(), 2*e2e.Timeout)
	p.t.Cleanup(cancel)
	c := p.TroupeCommand(ctx, slices.Concat([]string{"compose"}, p.flags, args)...)
	c.Dir = p.dir
	return c
}

// compose runs "troupe compose", which must succeed, and returns both of its outputs.
func (p *project) compose(args ...string) string {
	p.t.Helper()
	out, err := p.command(args...).CombinedOutput()
	p.t.Logf("troupe compose %s\n%s", strings.Join(args, " "), out)
	if err != nil {
		p.t.Fatal(err)
	}
	return string(out)
}

// expect compares two texts without regard to the kind of white space.
func (p *project) expect(what, got, want string) {
	p.t.Helper()
	if !slices.Equal(strings.Fields(got), strings.Fields(want)) {
		p.t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

// names lists the namespace's objects of some kinds.
func (p *project) names(kinds string) string {
	return p.Troupe("get", kinds, "-o", "jsonpath={.items[*].metadata.name}")
}

// inside runs a script in a service's container.
func (p *project) inside(service, script string) string {
	return p.Troupe("exec", "deployment/"+service, "--", "sh", "-ec", script)
}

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
