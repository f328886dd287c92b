//go:build integration

// Package compose tests "troupe compose" on real nodes.
package compose

import (
	"context"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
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

// fails runs "troupe compose", which must fail, and returns both of its outputs.
func (p *project) fails(args ...string) string {
	p.t.Helper()
	c := p.command(args...)
	out, err := c.CombinedOutput()
	p.t.Logf("troupe compose %s\n%s", strings.Join(args, " "), out)
	if c.ProcessState.ExitCode() != 1 {
		p.t.Fatalf("got %v, want exit code 1", err)
	}
	return string(out)
}

// mentions checks that out has all texts, even if its lines are wrapped.
func (p *project) mentions(out string, texts ...string) {
	p.t.Helper()
	for _, text := range texts {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
			p.t.Errorf("the output lacks %q:\n%s", text, out)
		}
	}
}

// podOf returns the names of a service's pods that are not being deleted.
func (p *project) podOf(service string) string {
	return p.Troupe("get", "pods", "-l", "app.kubernetes.io/name="+service,
		"-o", `go-template={{range .items}}{{if not .metadata.deletionTimestamp}}{{.metadata.name}} {{end}}{{end}}`)
}

// replacedBy runs "troupe compose", and lists the existing Deployments and Jobs that get other pods.
func (p *project) replacedBy(args ...string) (services string) {
	p.t.Helper()
	before := map[string]string{}
	for service := range strings.FieldsSeq(p.names("deployments,jobs")) {
		before[service] = p.podOf(service)
	}
	p.compose(args...)
	for _, service := range slices.Sorted(maps.Keys(before)) {
		if p.podOf(service) != before[service] {
			services += service + " "
		}
	}
	return services
}
