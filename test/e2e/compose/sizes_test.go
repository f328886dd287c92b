//go:build integration && long

package compose

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The node's disk has 1 GiB.
func TestAVolumeWithASizeReservesIt(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{DataDir: filepath.Join(lab.NewDiskOfSize(t, "1G").Dir, "data")}, "busybox")
	h.Namespace = "sizes"
	p := newProject(t, h, `
services: {app: {<<: *idle, restart: always, volumes: ["sized:/sized", "small:/small", "huge:/huge"]}}
volumes:
  sized: {x-troupe: {size: 32Mi}}
  small: {x-troupe: {size: 32Mi, thin: "${THIN:-true}"}}
  huge: {x-troupe: {size: 10Gi, thin: "${THIN:-true}"}}`)
	thinMounts := func() string {
		return strings.Join(strings.Fields(p.inside("app", `grep ',discard' /proc/mounts | cut -d ' ' -f 2 | grep -E '^/(sized|small|huge|unsized)$' | sort`)), " ")
	}
	p.compose("up")
	p.expect("thin volumes", thinMounts(), "/huge /small")

	t.Log("a thin volume that nobody asks for gets its space in place, or a warning")
	p.write(".env", "THIN=false")
	p.expect("replaced services", p.replacedBy("up"), "")
	must.Eventually(t, e2e.Timeout, "only the huge volume is thin", func() bool { return thinMounts() == "/huge" })
	e2e.WaitOutput(t, h, "SpaceNotReserved", "why", "pvc/huge", "-o", "json")

	t.Log("under a quota, a volume without a size reserves half of what is left")
	p.Troupe("create", "quota", "storage", "--hard", "requests.storage=10432Mi")
	p.Troupe("wait", "quota/storage", "--for=jsonpath={.status.used.requests\\.storage}=10304Mi")
	p.write("compose.override.yaml", `{services: {app: {volumes: ["unsized:/unsized"]}}, volumes: {unsized: {}}}`)
	p.mentions(p.compose("up"), "persistentvolumeclaim/unsized reserves 64Mi")
	p.expect("thin volumes", thinMounts(), "/huge")
	p.expect("services that the next run replaces", p.replacedBy("up"), "")
	p.expect("request", p.Troupe("get", "pvc", "unsized", "-o", "jsonpath={.spec.resources.requests.storage}"), "64Mi")
}
