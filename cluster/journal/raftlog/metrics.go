package raftlog

import (
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

// The buckets range from below a millisecond, for good disks, to seconds, for failing ones.
func newSyncHistogram() prometheus.Histogram {
	return prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "troupe_journal_sync_duration_seconds", Help: "Time taken to sync a journal write to disk.",
		Buckets: prometheus.ExponentialBuckets(0.00025, 2, 14),
	})
}

func newDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("troupe_journal_"+name, help, nil, nil)
}

var (
	appliedDesc      = newDesc("applied_index", "Index of the last log entry applied to this server's replica.")
	lastIndexDesc    = newDesc("last_index", "Index of the last entry in this server's log.")
	termDesc         = newDesc("term", "Current Raft term. It increases with each election.")
	leaderDesc       = newDesc("leader", "1 if this server is the leader, 0 otherwise.")
	hasLeaderDesc    = newDesc("has_leader", "1 if this server knows the current leader.")
	votersDesc       = newDesc("voters", "Number of voting servers.")
	batchesDesc      = newDesc("batches_total", "Batches applied since the agent started.")
	bytesDesc        = newDesc("batch_bytes_total", "Total size in bytes of the batches applied since the agent started.")
	logSizeDesc      = newDesc("log_size_bytes", "Disk space used by the Raft log.")
	snapshotSizeDesc = newDesc("snapshot_size_bytes", "Size of the last snapshot.")
	catchUpDesc      = newDesc("catching_up", "1 while this server receives the journal from the leader and does not vote.")
	mismatchDesc     = newDesc("checksum_mismatch", "1 if the last comparison found a voter whose state has another checksum than this server's.")
	pendingDesc      = newDesc("pending_write_seconds", "Age of the oldest unfinished write to the journal's disk.")
	rebuiltDesc      = prometheus.NewDesc("troupe_journal_last_rebuild_timestamp_seconds",
		"When this server last discarded its replica to rebuild it from the leader. The reason is damage or checksum.", []string{"reason"}, nil)
)

// Describe implements [prometheus.Collector].
func (j *Journal) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(j, to) }

// Collect implements [prometheus.Collector]. It never waits for Raft's main loop.
func (j *Journal) Collect(to chan<- prometheus.Metric) {
	put := func(d *prometheus.Desc, kind prometheus.ValueType, n float64) {
		to <- prometheus.MustNewConstMetric(d, kind, n)
	}
	boolValue := func(is bool) float64 {
		if is {
			return 1
		}
		return 0
	}
	leader, _ := j.Leader()
	put(appliedDesc, prometheus.GaugeValue, float64(j.raft.AppliedIndex()))
	put(lastIndexDesc, prometheus.GaugeValue, float64(j.raft.LastIndex()))
	put(termDesc, prometheus.GaugeValue, float64(j.raft.CurrentTerm()))
	put(leaderDesc, prometheus.GaugeValue, boolValue(j.raft.State() == raft.Leader && !j.resigned()))
	put(pendingDesc, prometheus.GaugeValue, j.pendingWrite().Seconds())
	put(hasLeaderDesc, prometheus.GaugeValue, boolValue(leader != ""))
	put(votersDesc, prometheus.GaugeValue, float64(len(j.voters())))
	put(batchesDesc, prometheus.CounterValue, float64(j.fsm.appliedEntries.Load()))
	put(bytesDesc, prometheus.CounterValue, float64(j.fsm.appliedBytes.Load()))
	put(logSizeDesc, prometheus.GaugeValue, float64(j.wal.allocated()))
	if metas, err := j.snapshots.List(); err == nil && len(metas) > 0 { // unreadable metadata is reported elsewhere
		newest := metas[0]
		if info, err := os.Stat(filepath.Join(j.snapshots.dir, newest.ID, stateFile)); err == nil {
			put(snapshotSizeDesc, prometheus.GaugeValue, float64(info.Size()))
		}
	}
	put(catchUpDesc, prometheus.GaugeValue, boolValue(j.CatchingUp()))
	put(mismatchDesc, prometheus.GaugeValue, boolValue(j.checksumMismatch.Load()))
	for _, reason := range []string{reasonDamage, reasonChecksum} {
		var at int64
		if j.rebuilt.reason == reason {
			at = j.rebuilt.at
		}
		to <- prometheus.MustNewConstMetric(rebuiltDesc, prometheus.GaugeValue, float64(at), reason)
	}
	j.wal.syncDuration.Collect(to)
}

// allocated returns the disk space of the segments, excluding spares. It does not wait for appends, so
// that metrics stay available while the disk hangs.
func (l *diskLog) allocated() (size int64) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, s := range l.segments {
		size += s.size
	}
	return size
}
