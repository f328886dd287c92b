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
	creating sync.Mutex
	current  atomic.Pointer[Meter] // the Meter of the running call of Of
)

// Of calls f, and attaches m to the named queues that f creates.
func Of(m Meter, f func()) {
	creating.Lock()
	defer creating.Unlock()
	current.Store(&m)
	defer current.Store(nil)
	f()
}

// provider implements [workqueue.MetricsProvider].
type provider struct{}

// noopMetric discards its values.
type noopMetric struct{}

func (noopMetric) Inc()            {}
func (noopMetric) Dec()            {}
func (noopMetric) Set(float64)     {}
func (noopMetric) Observe(float64) {}

type depth struct{ Meter }

func (d depth) Inc() { d.Added() }
func (d depth) Dec() { d.Taken() }

type observed func(time.Duration)

func (o observed) Observe(seconds float64) { o(time.Duration(seconds * float64(time.Second))) }

func (provider) NewDepthMetric(string) workqueue.GaugeMetric {
	if m := current.Load(); m != nil {
		return depth{*m}
	}
	return noopMetric{}
}

func (provider) NewLatencyMetric(string) workqueue.HistogramMetric {
	if m := current.Load(); m != nil {
		return observed((*m).Waited)
	}
	return noopMetric{}
}

func (provider) NewWorkDurationMetric(string) workqueue.HistogramMetric {
	if m := current.Load(); m != nil {
		return observed((*m).Handled)
	}
	return noopMetric{}
}

func (provider) NewAddsMetric(string) workqueue.CounterMetric    { return noopMetric{} }
func (provider) NewRetriesMetric(string) workqueue.CounterMetric { return noopMetric{} }
func (provider) NewUnfinishedWorkSecondsMetric(string) workqueue.SettableGaugeMetric {
	return noopMetric{}
}

func (provider) NewLongestRunningProcessorSecondsMetric(string) workqueue.SettableGaugeMetric {
	return noopMetric{}
}
