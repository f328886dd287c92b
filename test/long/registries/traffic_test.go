//go:build integration && long

package registries_test

import (
	"fmt"
	"testing"

	"golang.org/x/time/rate"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

// framingTolerance covers the varying number of TLS handshakes and records. It is smaller than any layer in these tests.
const framingTolerance = 128 * kib

// criDownloadsPerPull is the default of max_concurrent_downloads.
const criDownloadsPerPull = 3

// compare runs a scenario with each client on a site of its own, and fails if Troupe causes more traffic.
func compare(t *testing.T, concurrentPulls int, scenario func(*site, client) traffic) {
	var got, want traffic
	t.Run("Troupe", func(t *testing.T) {
		t.Parallel()
		s := newSite(t)
		got = scenario(s, s.startNode())
	})
	t.Run("CRI", func(t *testing.T) {
		t.Parallel()
		s := newSite(t)
		want = scenario(s, s.startCRI())
	})
	t.Cleanup(func() { // after both subtests
		if t.Failed() {
			return
		}
		harness.Summarize(t, "traffic of %s: Troupe %v, CRI %v", t.Name(), got, want)
		if got.bytes > want.bytes+framingTolerance {
			t.Errorf("Troupe fetched %d bytes, want at most CRI's %d", got.bytes, want.bytes)
		}
		// In some runs CRI stays below its limit, because a download keeps its slot while it waits for another pull.
		if limit := max(want.connections, concurrentPulls*criDownloadsPerPull); got.connections > limit {
			t.Errorf("Troupe had %d connections open, want at most %d", got.connections, limit)
		}
	})
}

// compareLogins is compare on a public registry and on a private one.
func compareLogins(t *testing.T, concurrentPulls int, scenario func(*registry, client, user)) {
	for name, u := range map[string]user{"public": anonymous, "private": ann} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			compare(t, concurrentPulls, func(s *site, c client) traffic {
				r := s.startRegistry(u)
				scenario(r, c, u)
				return r.traffic()
			})
		})
	}
}

// pullTogether holds the registry's responses until every pull has connected.
func pullTogether(r *registry, c client, u user, images []image) {
	var names []string
	for i, img := range images {
		names = append(names, r.add(fmt.Sprintf("app-%d", i), img))
	}
	r.pauseAfter(0)
	wait := c.startPulls(u, names...)
	must.Eventually(r.t, e2e.Timeout, "every pull has connected", func() bool { return r.traffic().connections >= len(images) })
	r.resume()
	wait()
}

func TestOneImage(t *testing.T) {
	t.Parallel()
	img := busybox(t).extend(t, 24, mib)
	compareLogins(t, 1, func(r *registry, c client, u user) { pull(c, u, r.add("app", img)) })
}

func TestSharedLayersInTurn(t *testing.T) {
	t.Parallel()
	base := busybox(t).extend(t, 5, mib)
	first, second := base.extend(t, 2, mib), base.extend(t, 2, mib)
	compareLogins(t, 1, func(r *registry, c client, u user) {
		pull(c, u, r.add("first", first))
		pull(c, u, r.add("second", second))
		pull(c, u, r.add("copy", second))
	})
}

func TestSharedLayersTogether(t *testing.T) {
	t.Parallel()
	base := busybox(t).extend(t, 7, mib)
	var images []image
	for range 4 {
		images = append(images, base.extend(t, 4, mib))
	}
	compareLogins(t, len(images), func(r *registry, c client, u user) { pullTogether(r, c, u, images) })
}

// The images share only their top layer, which therefore has one blob and four snapshots.
func TestDifferentBasesTogether(t *testing.T) {
	t.Parallel()
	var images []image
	for range 4 {
		images = append(images, append(image{}.extend(t, 6, mib), busybox(t)...))
	}
	compareLogins(t, len(images), func(r *registry, c client, u user) { pullTogether(r, c, u, images) })
}

func TestPullThroughCache(t *testing.T) {
	t.Parallel()
	img := busybox(t).extend(t, 7, mib)
	compare(t, 1, func(s *site, c client) traffic {
		origin := s.startRegistry()
		cache := s.startCache(origin)
		pull(c, anonymous, origin.add("app", img))
		expectUnused(origin)
		return cache.traffic()
	})
}

func expectUnused(origin *registry) {
	origin.t.Helper()
	if got := origin.traffic(); got.connections > 0 {
		origin.t.Errorf("the client fetched %v from the origin, want everything from the cache", got)
	}
}

// One layer takes longer than the five minutes after which a pull without progress is cancelled.
func TestSlowLink(t *testing.T) {
	t.Parallel()
	const bytesPerSecond, seconds = 32 * kib, 280
	img := busybox(t).extend(t, 1, bytesPerSecond*seconds).extend(t, 2, 256*kib)
	compare(t, 1, func(s *site, c client) traffic {
		r := s.startRegistry(ann)
		r.limiter.SetLimit(bytesPerSecond)
		pull(c, ann, r.add("app", img))
		return r.traffic()
	})
}

func TestLargeImage(t *testing.T) {
	t.Parallel()
	img := append(busybox(t), zeroLayer(t, 3*gib))
	compare(t, 1, func(s *site, c client) traffic {
		r := s.startRegistry(ann)
		r.limiter.SetLimit(rate.Inf)
		pull(c, ann, r.add("app", img))
		return r.traffic()
	})
}
