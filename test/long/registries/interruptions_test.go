//go:build integration && long

package registries_test

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

// interruptPull calls interrupt when three quarters of an image's missing bytes have arrived. The pull must succeed,
// and may repeat only the given number of bytes.
func interruptPull(n *node, r *registry, name string, missing, repeatable int64, interrupt func()) {
	n.t.Helper()
	before := r.traffic().bytes
	r.pauseAfter(missing * 3 / 4)
	wait := n.startPulls(ann, name)
	r.awaitPause()
	interrupt()
	r.resume()
	wait()
	fetched := r.traffic().bytes - before
	harness.Summarize(n.t, "traffic of %s: %.2f MiB for layers of %.2f MiB", n.t.Name(), float64(fetched)/mib, float64(missing)/mib)
	if limit := missing + repeatable + framingTolerance; fetched > limit {
		n.t.Errorf("fetched %d bytes, want at most %d", fetched, limit)
	}
}

// collectContent returns after containerd has deleted all content and snapshots that nothing refers to.
func (n *node) collectContent() {
	n.host.Ctr("leases", "create", "--id", "collect")
	n.host.Ctr("leases", "delete", "--sync", "collect")
}

func TestAnInterruptedPullKeepsFinishedLayers(t *testing.T) {
	t.Parallel()
	const layerSize, layersInFlight = 4 * mib, 3
	img := busybox(t).extend(t, 10, layerSize)
	for name, interrupt := range map[string]func(*node, *registry){
		"reset": func(_ *node, r *registry) { r.reset() },
		"crash": func(n *node, r *registry) {
			n.host.Kill()
			n.collectContent()
			r.resume()
			n.host.Up()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			r, n := s.startRegistry(ann), s.startNode()
			interruptPull(n, r, r.add("app", img), img.size(), layersInFlight*layerSize, func() { interrupt(n, r) })
			if leases := n.host.Ctr("leases", "list", "--quiet"); strings.Contains(leases, "troupe-pull-") {
				t.Errorf("the finished pull has left a lease:\n%s", leases)
			}
		})
	}
}

// The collection removes the only image that has the pull's base layers, which may be fetched again as proof.
func TestGarbageCollectionDuringAPull(t *testing.T) {
	t.Parallel()
	s, dir := newSite(t), t.TempDir()
	configure := func(imageGC string) string {
		return writeFile(t, dir, "config.yaml", lab.SlowFailureDetection+"\nimageGC: "+imageGC)
	}
	r, n := s.startRegistry(ann), s.startNode("--config", configure("{highPercent: 100}"))
	base := busybox(t).extend(t, 2, mib)
	img := base.extend(t, 8, 2*mib)
	unused := r.add("base", base)
	n.host.TroupeIn(password, "image", "pull", unused, "--username", string(ann), "--password-stdin")

	interruptPull(n, r, r.add("app", img), img.size()-base.size(), base.size(), func() {
		configure("{highPercent: 1, lowPercent: 0, minAge: 1s}")
		must.Succeed(t, unix.Kill(n.host.PID(), unix.SIGHUP))
		lab.Eventually(t, e2e.Timeout, "the unused image is collected", func() error {
			n.host.LoadImages("pause") // each new image triggers a collection
			if images := n.host.Troupe("image", "ls"); strings.Contains(images, unused) {
				return fmt.Errorf("the node has\n%s", images)
			}
			return nil
		})
		n.collectContent()
	})
}
