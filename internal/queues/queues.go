// Package queues reports the activity of client-go work queues to the code that hosts
// Kubernetes controllers. It has almost no dependencies, so it is initialized, and
// registers with client-go, before other packages that also want the queue metrics.
package queues

import (
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/client-go/util/workqueue"
)

// Meter receives the events of work queues.
type Meter interface {
	Added()
	Taken()
	Waited(time.Duration)  // how long an item was queued
	Handled(time.Duration) // how long an item was processed
}

var _ = provide()

func provide() bool {
	workqueue.SetProvider(provider{}) // only the first call takes effect
	return true
}

var (
	making sync.Mutex
	now    atomic.Pointer[Meter] // the Meter of the running call of Of
)

// Of calls f, and attaches m to the named queues that f creates.
func Of(m Meter, f func()) {
	making.Lock()
	defer making.Unlock()
	now.Store(&m)
	defer now.Store(nil)
	f()
}

// provider implements [workqueue.MetricsProvider].
type provider struct{}

// noopMetric discards its values.
type unheard struct{}

func (unheard) Inc()            {}
func (unheard) Dec()            {}
func (unheard) Set(float64)     {}
func (unheard) Observe(float64) {}

type depth struct{ Meter }

func (d depth) Inc() { d.Added() }
func (d depth) Dec() { d.Taken() }

type observed func(time.Duration)

func (o observed) Observe(seconds float64) { o(time.Duration(seconds * float64(time.Second))) }

func (provider) NewDepthMetric(string) workqueue.GaugeMetric {
	if m := now.Load(); m != nil {
		return depth{*m}
	}
	return unheard{}
}

func (provider) NewLatencyMetric(string) workqueue.HistogramMetric {
	if m := now.Load(); m != nil {
		return observed((*m).Waited)
	}
	return unheard{}
}

func (provider) NewWorkDurationMetric(string) workqueue.HistogramMetric {
	if m := now.Load(); m != nil {
		return observed((*m).Handled)
	}
	return unheard{}
}

func (provider) NewAddsMetric(string) workqueue.CounterMetric    { return unheard{} }
func (provider) NewRetriesMetric(string) workqueue.CounterMetric { return unheard{} }
func (provider) NewUnfinishedWorkSecondsMetric(string) workqueue.SettableGaugeMetric {
	return unheard{}
}

func (provider) NewLongestRunningProcessorSecondsMetric(string) workqueue.SettableGaugeMetric {
	return unheard{}
}
