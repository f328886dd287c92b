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

var _ = registerProvider()

func registerProvider() bool {
	workqueue.SetProvider(provider{}) // only the first call takes effect
	return true
}

var (
	// client-go has one global provider, which it calls while it creates a queue. Calls of Of are
	// serialized so that the provider knows which Meter the queue belongs to.
	creating     sync.Mutex
	currentMeter atomic.Pointer[Meter] // the Meter of the running call of Of
)

// Of calls f, and attaches m to the named queues that f creates.
func Of(m Meter, f func()) {
	creating.Lock()
	defer creating.Unlock()
	currentMeter.Store(&m)
	defer currentMeter.Store(nil)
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

// depthMetric reports the changes of a queue's depth to a Meter.
type depthMetric struct{ Meter }

func (d depthMetric) Inc() { d.Added() }
func (d depthMetric) Dec() { d.Taken() }

// durationMetric passes a histogram's observations to a method of a Meter.
type durationMetric func(time.Duration)

func (o durationMetric) Observe(seconds float64) { o(time.Duration(seconds * float64(time.Second))) }

func (provider) NewDepthMetric(string) workqueue.GaugeMetric {
	if m := currentMeter.Load(); m != nil {
		return depthMetric{*m}
	}
	return noopMetric{}
}

func (provider) NewLatencyMetric(string) workqueue.HistogramMetric {
	if m := currentMeter.Load(); m != nil {
		return durationMetric((*m).Waited)
	}
	return noopMetric{}
}

func (provider) NewWorkDurationMetric(string) workqueue.HistogramMetric {
	if m := currentMeter.Load(); m != nil {
		return durationMetric((*m).Handled)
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
