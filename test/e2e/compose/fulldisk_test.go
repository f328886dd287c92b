//go:build integration && long

package compose

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Disk pressure begins below 10% of free space, and the journal rejects new objects below 5%. The commands do not
// wait for the node's taint, which a tenant cannot read anyway.
func TestNoServiceStopsOnAFullDisk(t *testing.T) {
	t.Parallel()
	disk := lab.NewDiskOfSize(t, "1G")
	h := e2e.StartWith(t, lab.Options{DataDir: filepath.Join(disk.Dir, "data")}, "busybox")
	h.Namespace = "team"
	h.Troupe("create", "namespace", h.Namespace)
	fileWith := func(service string) string {
		return "volumes: {data: {}}\nservices: {" + service + `: {<<: *idle, restart: always, volumes: ["data:/data"]}}`
	}
	p := newProject(t, h, fileWith("db"))
	p.useEditRole()
	p.compose("up", "--wait")
	original := p.podOf("db")

	for _, step := range []struct {
		percentFree uint64
		want        string
	}{{8, "the disk of node"}, {2, "the journal's disk"}} {
		var fs unix.Statfs_t
		must.Succeed(t, unix.Statfs(disk.Dir, &fs))
		filler := must.Get(os.CreateTemp(disk.Dir, "filler"))(t)
		must.Succeed(t, unix.Fallocate(int(filler.Fd()), 0, 0, int64(fs.Bavail-fs.Blocks*step.percentFree/100)*fs.Bsize))
		must.Succeed(t, filler.Close())
		for _, service := range []string{"renamed", "db"} {
			p.define(fileWith(service))
			p.mentions(p.fails("up", "--force-recreate", "--remove-orphans"), step.want, "nothing was changed")
		}
		p.compose("up")
	}
	out, _ := h.TroupeCommand(t.Context(), "-n", h.Namespace, "rollout", "restart", "deployment/db").CombinedOutput()
	p.mentions(string(out), "the journal's disk")
	p.expect("pod after the refusals", p.podOf("db"), original)
	p.inside("db", "true")
}
