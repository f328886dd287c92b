package replica

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/troupe-sh/troupe/actors/control/persistentvolumes"
)

var (
	volumeBackupGauges = newHealthGauges("troupe_volume_backup", "backup of the PVC", "namespace", "persistentvolumeclaim")
	standbyGauges      = newHealthGauges("troupe_volume_standby", "update of the PVC's standby copy", "namespace", "persistentvolumeclaim")
	stateBackupGauges  = newHealthGauges("troupe_state_backup", "backup of the cluster state")
)

// healthGauges describes the metrics of a [persistentvolumes.Health].
type healthGauges struct{ lastSuccess, failing, overdue *prometheus.Desc }

func newHealthGauges(prefix, subject string, labels ...string) healthGauges {
	return healthGauges{
		prometheus.NewDesc(prefix+"_last_success_timestamp_seconds", "Start time of the last successful "+subject+", or 0 if there is none.", labels, nil),
		prometheus.NewDesc(prefix+"_failing", "1 if the last "+subject+" failed, or the next one cannot run.", labels, nil),
		prometheus.NewDesc(prefix+"_overdue", "1 if the scheduled "+subject+" is overdue.", labels, nil),
	}
}

func (g healthGauges) collect(to chan<- prometheus.Metric, h *persistentvolumes.Health, labels ...string) {
	if h == nil {
		return
	}
	number := map[bool]float64{false: 0, true: 1}
	to <- prometheus.MustNewConstMetric(g.lastSuccess, prometheus.GaugeValue, float64(max(h.LastSuccess.Unix(), 0)), labels...)
	to <- prometheus.MustNewConstMetric(g.failing, prometheus.GaugeValue, number[h.Failing], labels...)
	to <- prometheus.MustNewConstMetric(g.overdue, prometheus.GaugeValue, number[h.Overdue], labels...)
}

// BackupMetrics returns the metrics of volume backups, standby copies and state backups. It needs a server's replica.
func (r *Replica) BackupMetrics() prometheus.Collector { return backupMetrics{r} }

type backupMetrics struct{ replica *Replica }

// Describe implements [prometheus.Collector].
func (backupMetrics) Describe(to chan<- *prometheus.Desc) {
	for _, g := range []healthGauges{volumeBackupGauges, standbyGauges, stateBackupGauges} {
		to <- g.lastSuccess
		to <- g.failing
		to <- g.overdue
	}
}

// Collect implements [prometheus.Collector].
func (m backupMetrics) Collect(to chan<- prometheus.Metric) {
	hub, now := m.replica.Hub(), time.Now()
	for _, h := range persistentvolumes.HealthOfClaims(hub, now) {
		volumeBackupGauges.collect(to, h.Backup, h.Claim.Namespace, h.Claim.Name)
		standbyGauges.collect(to, h.Standby, h.Claim.Namespace, h.Claim.Name)
	}
	stateBackupGauges.collect(to, m.replica.StateBackups().Health(hub, now))
}
