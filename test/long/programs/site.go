package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

// site is the cluster on which programs are tested.
type site struct {
	*lab.Host   // the node that receives commands
	t           lab.TB
	layout      string
	hosts       []*lab.Host
	kubeconfig  string
	interrupted func() error
}

func newSite(t lab.TB, layout string, hosts []*lab.Host, interrupted func() error) site {
	s := site{Host: hosts[0], t: t, layout: layout, hosts: hosts, interrupted: interrupted}
	s.kubeconfig = filepath.Join(s.Dir, "kubeconfig")
	must.Succeed(s.t, os.WriteFile(s.kubeconfig, []byte(s.Troupe("kubeconfig")), 0o600))
	s.load("troupe-test")
	return s
}

// passes tests a program and prints the outcome. A failure does not stop the other programs' tests.
func (s site) passes(p program) bool {
	ok := lab.Outside(os.Stderr, func(t lab.TB) {
		s.t, s.Host = t, s.For(t)
		t.Cleanup(func() {
			if t.Failed() {
				t.Logf("%s", s.Troupe("get", "pods", "-A", "-o", "wide"))
				t.Logf("%s", s.Troupe("get", "events", "-A", "--field-selector", "type=Warning"))
			}
		})
		s.load(p.images...)
		p.try(s)
	})
	outcome := "ok"
	if !ok {
		outcome = "FAIL"
	}
	fmt.Printf("%-4s %s/%s\n", outcome, s.layout, p.name)
	return ok
}

func (s site) load(images ...string) {
	if len(images) == 0 {
		return
	}
	for _, h := range s.hosts {
		h.For(s.t).LoadImages(images...)
	}
}

// saveLogs saves the logs of the nodes and of each pod.
func (s site) saveLogs() {
	dir := harness.NewLogDir(s.t, "programs", s.layout)
	harness.SaveLogs(s.t, dir, harness.Logs{Hosts: s.hosts, Observers: s.hosts[:1]})
	for pod := range strings.FieldsSeq(s.field("{range .items[*]}{.metadata.namespace}.{.metadata.name} {end}", "pods", "-A")) {
		namespace, name, _ := strings.Cut(pod, ".")
		out, stderr, _ := s.TryTroupe("", "logs", name, "-n", namespace, "--all-containers")
		must.Succeed(s.t, os.WriteFile(filepath.Join(dir, pod), []byte(out+stderr), 0o644))
	}
}

// program returns the path of a file in bin/programs.
func (s site) program(name string) string {
	root, err := lab.Root()
	must.Succeed(s.t, err)
	return filepath.Join(root, "bin", "programs", name)
}

// manualPage returns the text of a file in docs.
func (s site) manualPage(name string) string {
	root, err := lab.Root()
	must.Succeed(s.t, err)
	page, err := os.ReadFile(filepath.Join(root, "docs", name))
	must.Succeed(s.t, err)
	return string(page)
}
