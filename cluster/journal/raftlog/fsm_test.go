package raftlog

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
	"github.com/troupe-sh/troupe/internal/must"
)

// With a fixed threshold, a growing state would write a quadratic amount of snapshots. The threshold therefore grows to
// the size of the last snapshot. The test logs 2,000 new objects of 1 KiB. Each snapshot is about twice as large as the
// previous one, so together they are about one to two times the log. If the threshold stayed at 10 KiB, they would be a
// hundred times the log.
func TestSnapshotsGrowNoFasterThanTheLog(t *testing.T) {
	t.Parallel()
	requests := make(chan struct{}, 1)
	m := &fsm{hub: journal.NewHub(journal.NewState(suite.Decode)), snapshotThreshold: 10 << 10, snapshotRequests: requests, watermark: &watermarkFile{}}
	var written int64
	for i := range 2000 {
		now := m.hub.Snapshot()
		data, err := journal.EncodeEntry(journal.Entry{Epoch: now.Epoch(), Base: now.Seq(), Changes: []journal.Change{suite.Set(fmt.Sprint(i), strings.Repeat("x", 1<<10))}})
		must.Succeed(t, err)
		if refused := m.applyEntry(&raft.Log{Term: now.Epoch().Term, Data: data}); refused != nil {
			t.Fatal(refused)
		}
		if len(requests) > 0 {
			<-requests
			s, err := m.Snapshot()
			must.Succeed(t, err)
			must.Succeed(t, s.Persist(&raft.DiscardSnapshotSink{}))
			written += m.lastSnapshotSize.Load()
		}
	}
	if logged := m.appliedBytes.Load(); written < logged/2 || written > 3*logged {
		t.Errorf("%d bytes of snapshots for %d of log, want between half and three times as much", written, logged)
	}
}
