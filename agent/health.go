package agent

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
)

// actorDesc describes the metric "troupe_actor"+suffix. Its first label is the actor's kind.
func actorDesc(suffix, help string, moreLabels ...string) *prometheus.Desc {
	return prometheus.NewDesc("troupe_actor"+suffix, help, append([]string{"kind"}, moreLabels...), nil)
}

var (
	actorsDesc   = actorDesc("s", "Number of actors, by state.", "state")
	mailboxDesc  = actorDesc("_mailbox_messages", "Messages waiting in the mailboxes of actors of this kind.")
	oldestDesc   = actorDesc("_oldest_message_seconds", "Age of the oldest message waiting for an actor of this kind.")
	callAgeDesc  = actorDesc("_oldest_call_seconds", "Age of the oldest background call of an actor of this kind, except streams.")
	overdueDesc  = actorDesc("_overdue_calls", "Background calls that have passed their deadline and have not returned.")
	failuresDesc = actorDesc("_failures_total", "Failures of actors of the kind, including escalations.")
	restartsDesc = actorDesc("_restarts_total", "Restarts of actors of the kind.")
	waitingDesc  = actorDesc("_waiting_seconds", "How long messages waited in the mailbox.")
	handlingDesc = actorDesc("_handling_seconds", "How long messages took to handle.")
)

// actorMetrics reports actor metrics by kind, so the number of series does not grow with the objects.
type actorMetrics func() []*supervise.Running

// Describe implements [prometheus.Collector].
func (h actorMetrics) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(h, to) }

// Collect implements [prometheus.Collector].
func (h actorMetrics) Collect(to chan<- prometheus.Metric) {
	put := func(d *prometheus.Desc, as prometheus.ValueType, n float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, as, n, labels...)
	}
	for _, tree := range h() {
		for _, k := range tree.Kinds() {
			for _, state := range []supervise.State{supervise.Active, supervise.Failed} { // alerts need these series even at zero
				put(actorsDesc, prometheus.GaugeValue, float64(k.Actors[state]), k.Path, strings.ToLower(string(state)))
			}
			put(mailboxDesc, prometheus.GaugeValue, float64(k.Mailbox), k.Path)
			put(oldestDesc, prometheus.GaugeValue, k.Oldest.Seconds(), k.Path)
			put(callAgeDesc, prometheus.GaugeValue, k.OldestCall.Seconds(), k.Path)
			put(overdueDesc, prometheus.GaugeValue, float64(k.OverdueCalls), k.Path)
			put(failuresDesc, prometheus.CounterValue, float64(k.Failures), k.Path)
			put(restartsDesc, prometheus.CounterValue, float64(k.Restarts), k.Path)
			to <- histogram(waitingDesc, k.Waited, k.Path)
			to <- histogram(handlingDesc, k.Handled, k.Path)
		}
	}
}

// histogram converts h to Prometheus' cumulative buckets.
func histogram(d *prometheus.Desc, h supervise.Histogram, labels ...string) prometheus.Metric {
	buckets, cumulative := map[float64]uint64{}, uint64(0)
	for i, n := range h.Counts {
		cumulative += n
		if i < len(supervise.Bounds) { // the last count has no upper bound
			buckets[supervise.Bounds[i].Seconds()] = cumulative
		}
	}
	return prometheus.MustNewConstHistogram(d, cumulative, h.Sum.Seconds(), buckets, labels...)
}
