package pods

import (
	"syscall"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// An orphan is a pod that has resources on this node, but no object: it was deleted while the
// agent was down. Its spec is unknown, so no preStop hook runs.
type orphan struct {
	container.Pod
	graceOver bool
}

// orphanGraceOver is the timer for the end of an orphan's grace period.
type orphanGraceOver struct{ uid types.UID }

// signal sends a container its stop signal.
type signal struct {
	id     string
	signal syscall.Signal
}

func (signal) effect() {}

// stopOrphan sends the running containers of an orphan their stop signals, once. It reports whether
// they still have time to exit.
func (s *state) stopOrphan(uid types.UID, f *pod.Found) (todo []effect, stopping bool) {
	var last container.Container // any signaled container: it supplies the pod's name and grace period
	for _, c := range f.Containers {
		// The containers of an at-most-once pod have no grace period, so they are not given time to exit.
		if c.State == container.Running && c.Grace > 0 {
			todo = append(todo, signal{c.ID, c.StopSignal})
			last = c
		}
	}
	if todo == nil {
		return nil, false
	}
	if o := s.orphans[uid]; o != nil {
		return nil, !o.graceOver // the signals were sent earlier
	}
	s.orphans[uid] = &orphan{Pod: last.Pod}
	return append(todo, wait{last.Grace, orphanGraceOver{uid}}), true
}

func (s *state) orphanGraceOver(uid types.UID) []effect {
	o := s.orphans[uid]
	if o == nil {
		return nil
	}
	o.graceOver = true
	return s.relist()
}
