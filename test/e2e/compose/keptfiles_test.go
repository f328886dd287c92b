//go:build integration

package compose

import (
	"errors"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// keptFiles returns the names under which "troupe volume ls" lists the files of containers.
func (p *project) keptFiles() (names []string) {
	for line := range strings.Lines(p.Troupe("volume", "ls")) {
		if strings.Contains(line, "ContainerFiles") {
			names = append(names, strings.Fields(line)[0])
		}
	}
	return names
}

// expectKeptFile waits for the files of a pod of the service app, and checks the content of its /www/upload.
func (p *project) expectKeptFile(pod, want string) {
	p.t.Helper()
	name := strings.TrimSpace(pod) + ".app"
	lab.Eventually(p.t, e2e.Timeout, "the files of "+name+" are listed", func() error {
		if kept := strings.Join(p.keptFiles(), " "); !strings.Contains(kept, name) {
			return errors.New("listed: " + kept)
		}
		return nil
	})
	p.Troupe("volume", "undelete", name)
	p.Troupe("volume", "export", name, p.dir+"/"+name)
	p.expect("the kept file", p.read(name+"/www/upload"), want)
}

// The pods' cgroup has 400 MiB, and memory pressure begins 100 MiB below that.
func TestAContainersFilesOutlastWhatTheUserDidNotAskFor(t *testing.T) {
	t.Parallel()
	h := e2e.NewHost(t, lab.Options{Containerd: lab.StartContainerd(t)})
	if err := cgroup.Make("/"+h.Cgroup, container.Resources{Memory: 400 << 20}); err != nil {
		t.Fatal(err)
	}
	h.Up()
	h.LoadImages("busybox")
	h.Namespace = "wiki"
	p := newProject(t, h, "services: {app: *idle, unchanged: *idle}")
	p.compose("up", "--wait")
	write := func(content string) { p.inside("app", "mkdir -p /www; echo "+content+" >/www/upload") }

	write("drained")
	pod := p.podOf("app")
	_, _, _ = p.TryTroupe("", "exec", "deployment/app", "--", "sh", "-c", "dd if=/dev/zero bs=330M count=1 | sleep 60") // the restart ends it
	e2e.WaitOutput(t, h, "1 true", "get", "pod", strings.TrimSpace(pod), "-o", "jsonpath={..restartCount} {..containerStatuses[0].ready}")
	p.expect("the file after memory pressure", p.inside("app", "cat /www/upload"), "drained")
	e2e.WaitOutput(t, h, "RestartedUnderPressure", "get", "events")

	p.Troupe("drain", h.Name)
	p.Troupe("uncordon", h.Name)
	p.expectKeptFile(pod, "drained")

	p.compose("up", "--wait")
	write("replaced by the user")
	p.compose("up", "--wait", "--force-recreate")
	p.compose("down")
	p.expect("the kept data of unchanged containers, and of those that the user has removed", strings.Join(p.keptFiles(), " "), "")
}
