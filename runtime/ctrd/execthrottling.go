package ctrd

import (
	"path"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// throttlingDelay precedes the first sample, so that a probe of normal speed needs none.
const throttlingDelay = time.Second

// throttlingWatch measures how much the CPU limits of a container and of its pod hold it back.
type throttlingWatch struct {
	group string
	first func() [2]container.Counts
	timer *time.Timer
}

func watchThrottling(group string) *throttlingWatch {
	w := &throttlingWatch{group: group}
	w.first = sync.OnceValue(w.sample)
	w.timer = time.AfterFunc(throttlingDelay, func() { w.first() })
	return w
}

func (w *throttlingWatch) stop() { w.timer.Stop() }

func (w *throttlingWatch) sample() (counts [2]container.Counts) {
	for i, group := range []string{w.group, path.Dir(w.group)} {
		counts[i], _ = cgroup.Stats(group) // a cgroup that cannot be read counts as not throttled
	}
	return counts
}

// sustained reports whether either limit was reached in most scheduling periods. A healthy app reaches it now and then.
func (w *throttlingWatch) sustained() bool {
	first := w.first()
	for i, last := range w.sample() {
		periods := last.ThrottledPeriods - first[i].ThrottledPeriods
		if time.Duration(periods*last.CPUPeriod)*time.Microsecond > last.At.Sub(first[i].At).Abs()/2 {
			return true
		}
	}
	return false
}
