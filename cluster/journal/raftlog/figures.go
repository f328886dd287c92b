package raftlog

import (
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

// Syncs are from below a millisecond on good disks to seconds on broken ones.
func newSyncs() prometheus.Histogram {
	return prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "troupe_journal_sync_duration_seconds", Help: "Time taken to sync a journal write to disk.",
		Buckets: prometheus.ExponentialBuckets(0.00025, 2, 14),
	})
}

func figure(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("troupe_journal_"+name, help, nil, nil)
}

var (
	appliedDesc = figure("applied_index", "Index of the last log entry applied to this server's replica.")
	loggedDesc  = figure("last_index", "Index of the last entry in this server's log.")
	termDesc    = figure("term", "Current Raft term. It increases with each election.")
	leaderDesc  = figure("leader", "1 if this server is the leader, 0 otherwise.")
	knownDesc   = figure("has_leader", "1 if this server knows the current leader.")
	votersDesc  = figure("voters", "Number of voting servers.")
	batchesDesc = figure("batches_total", "Batches applied since the agent started.")
	bytesDesc   = figure("batch_bytes_total", "Total size in bytes of the batches applied since the agent started.")
	logSizeDesc = figure("log_size_bytes", "Disk space used by the Raft log.")
	stateDesc   = figure("snapshot_size_bytes", "Size of the last snapshot.")
	catchUpDesc = figure("catching_up", "1 while this server receives the journal from the leader and does not vote.")
	differsDesc = figure("checksum_mismatch", "1 if the last comparison found a voter whose state has another checksum than this server's.")
	pendingDesc = figure("pending_write_seconds", "Age of the oldest unfinished write to the journal's disk.")
	rebuiltDesc = prometheus.NewDesc("troupe_journal_last_rebuild_timestamp_seconds",
		"When this server last discarded its replica to rebuild it from the leader. The reason is damage or checksum.", []string{"reason"}, nil)
)

// Describe implements [prometheus.Collector].
func (j *Journal) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(j, to) }

// Collect implements [prometheus.Collector]. It asks nothing of raft that raft would
// have to do something for.
func (j *Journal) Collect(to chan<- prometheus.Metric) {
	put := func(d *prometheus.Desc, kind prometheus.ValueType, n float64) {
		to <- prometheus.MustNewConstMetric(d, kind, n)
	}
	truth := func(is bool) float64 {
		if is {
			return 1
		}
		return 0
	}
	leader, _ := j.Leader()
	put(appliedDesc, prometheus.GaugeValue, float64(j.raft.AppliedIndex()))
	put(loggedDesc, prometheus.GaugeValue, float64(j.raft.LastIndex()))
	put(termDesc, prometheus.GaugeValue, float64(j.raft.CurrentTerm()))
	put(leaderDesc, prometheus.GaugeValue, truth(j.raft.State() == raft.Leader && !j.resigned()))
	put(pendingDesc, prometheus.GaugeValue, j.pendingWrite().Seconds())
	put(knownDesc, prometheus.GaugeValue, truth(leader != ""))
	put(votersDesc, prometheus.GaugeValue, float64(len(j.voters())))
	put(batchesDesc, prometheus.CounterValue, float64(j.machine.batches.Load()))
	put(bytesDesc, prometheus.CounterValue, float64(j.machine.taken.Load()))
	put(logSizeDesc, prometheus.GaugeValue, float64(j.disk.allocated()))
	if taken, err := j.kept.List(); err == nil && len(taken) > 0 { // a head that cannot be read is said elsewhere
		if info, err := os.Stat(filepath.Join(j.kept.dir, taken[0].ID, stateFile)); err == nil {
			put(stateDesc, prometheus.GaugeValue, float64(info.Size()))
		}
	}
	put(catchUpDesc, prometheus.GaugeValue, truth(j.CatchingUp()))
	put(differsDesc, prometheus.GaugeValue, truth(j.mismatch.Load()))
	for _, reason := range []string{reasonDamage, reasonChecksum} {
		var at int64
		if j.rebuilt.reason == reason {
			at = j.rebuilt.at
		}
		to <- prometheus.MustNewConstMetric(rebuiltDesc, prometheus.GaugeValue, float64(at), reason)
	}
	j.disk.syncs.Collect(to)
}

// allocated is what the log's files have of the disk, but for spare ones. It waits for
// no write: a disk that hangs is when somebody looks.
func (l *diskLog) allocated() (size int64) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, s := range l.segments {
		size += s.size
	}
	return size
}
