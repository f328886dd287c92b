package raftlog

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
)

func TestSnapshotsGrowNoFasterThanTheLog(t *testing.T) {
	asked := make(chan struct{}, 1)
	m := &fsm{hub: journal.NewHub(journal.NewState(suite.Decode)), snapshotThreshold: 10 << 10, snapshotRequests: asked, watermark: &watermarkFile{}}
	var written int64
	for i := range 2000 {
		now := m.hub.Snapshot()
		data, err := journal.EncodeEntry(journal.Entry{Epoch: now.Epoch(), Base: now.Seq(), Changes: []journal.Change{suite.Set(fmt.Sprint(i), strings.Repeat("x", 1<<10))}})
		must(t, err)
		if refused := m.applyEntry(&raft.Log{Term: now.Epoch().Term, Data: data}); refused != nil {
			t.Fatal(refused)
		}
		if len(asked) > 0 {
			<-asked
			s, err := m.Snapshot()
			must(t, err)
			must(t, s.Persist(&raft.DiscardSnapshotSink{}))
			written += m.lastSnapshotSize.Load()
		}
	}
	if logged := m.appliedBytes.Load(); written < logged/2 || written > 3*logged {
		t.Errorf("%d bytes of snapshots for %d of log", written, logged)
	}
}
