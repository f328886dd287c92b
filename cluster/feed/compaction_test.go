package feed_test

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
)

// Compacting the watch history, on the server or on the worker, must neither interrupt the worker's feed nor expire a
// watch that is up to date. The fixtures are in remote_test.go: h is the committed state, s a server, and m the worker.
// A feed is the stream that keeps a worker's replica (its hub) current. Pod a mounts the ConfigMap conf, so n1 receives
// its changes, each as the watch event "+configmaps/conf".
func TestAFeedContinuesFromCompactedReplicas(t *testing.T) {
	h := newHistory(t)
	h.set(namespace("default"), nodeWithStatus("n1", "10.0.1.0/24", 3), podWithSources("a", "n1", 1, "map:conf"))
	s := h.serve("s1", bookmarkInterval)
	m := follow(t, "n1", t.TempDir(), s)
	m.awaitSync(h, "n1")
	start := h.state.Seq()
	// A compaction spares each resource's last 100 changes, so it takes more to expire start.
	for i := range 200 {
		h.set(configMap("conf", strconv.Itoa(i)))
	}
	publish(h, s)
	m.awaitSync(h, "n1")
	w := watch(t, m.Hub())

	s.hub.Compact(h.state.Seq())
	isCompacted := func() bool {
		_, err := m.Hub().Snapshot().Since(start)
		return errors.Is(err, journal.ErrGone)
	}
	// An update that is being applied undoes a compaction, so it can take several attempts.
	must.Eventually(t, time.Minute, "the worker's compaction outlasts an update", func() bool {
		m.Hub().Compact(h.state.Seq())
		h.state = s.hub.Snapshot()
		h.set(configMap("conf", "after "+strconv.FormatUint(h.state.Seq(), 10)))
		publish(h, s)
		m.awaitSync(h, "n1")
		w.expectEvents("+configmaps/conf")
		return isCompacted()
	})
}
