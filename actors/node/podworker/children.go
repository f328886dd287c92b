package podworker

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// childPhase is where a container's worker stands.
type childPhase uint8

const (
	awaited   childPhase = iota // there is none before the container's turn comes
	spawned                     // it has been started, and has not said hello
	searching                   // it has started again, and the runtime is asked what there is of its container
	working                     // it has had its Run
)

// child is a container's worker.
type child struct {
	phase   childPhase
	role    pod.Role
	found   []container.Container // what it is to begin with
	report  *pod.ContainerReport  // the last one
	passed  bool                  // of an init container: what comes after it may begin
	entered uint64                // the number of the last Enter that it was told
	barred  bool                  // and that its mounts are wrong
	killAt  time.Time             // of the last Stop

	needs    int  // of one whose mounts are made late: so many
	deferred bool // they are not asked for yet: init containers may make what its subPaths name
	hooked   bool // its hook before the end has begun, perhaps in an agent's earlier life
	signaled bool // it has had the signal to end, in the same way
}

// add takes a part of the pod.
func (s *state) add(part pod.Part, found []container.Container) *child {
	c := &child{role: part.Role, found: found}
	c.deferred = part.Role != pod.Ephemeral && len(found) == 0 && len(s.names) > 0 && len(s.pod.Spec.InitContainers) > 0 &&
		slices.ContainsFunc(part.VolumeMounts, func(m corev1.VolumeMount) bool { return m.SubPath+m.SubPathExpr != "" })
	if part.Role == pod.Ephemeral || c.deferred {
		c.needs = len(part.VolumeMounts) + len(part.VolumeDevices)
	}
	s.names = append(s.names, part.Name)
	s.children[part.Name] = c
	return c
}

// spawn starts a container's worker.
func (s *state) spawn(name string) effect {
	s.children[name].phase = spawned
	return spawn{name}
}

// join begins with the ephemeral containers that have come into the pod.
func (s *state) join() []effect {
	var todo []effect
	needs := 0
	for _, part := range pod.Parts(s.pod) {
		if part.Role == pod.Ephemeral && s.children[part.Name] == nil {
			needs += s.add(part, nil).needs
			todo = append(todo, s.spawn(part.Name))
		}
	}
	if needs > 0 {
		todo = append(todo, s.remount()...)
	}
	return todo
}

// hello is a child's: it has started, or started again.
func (s *state) hello(name string, now time.Time) []effect {
	if p := s.probeOf(name); p != nil {
		p.ready, p.told = true, nil
		return s.examine()
	}
	c := s.children[name]
	if c == nil || s.phase >= removing {
		return nil
	}
	c.entered, c.killAt = 0, time.Time{}
	if c.phase == spawned {
		found := c.found
		c.found = nil
		return s.start(name, found, now)
	}
	// Its containers are those of the restart count that it last told, or of
	// the one after.
	count := int32(0)
	if old := s.oldOf(name); old != nil {
		count = old.RestartCount
	}
	c.phase = searching
	var ids []string
	for n := max(count-1, 0); n <= count+2; n++ {
		ids = append(ids, pod.ContainerID(s.pod.UID, name, uint32(n)))
	}
	return append(s.forget(name), search{name, ids})
}

// searched takes what was found of a child that started again.
func (s *state) searched(m searched, now time.Time) []effect {
	if m.err != nil {
		return []effect{s.later(searchAgain{search{m.name, m.ids}})}
	}
	s.unheard = 0
	return s.start(m.name, m.found, now)
}

// start gives a child what it begins with, and what stands.
func (s *state) start(name string, found []container.Container, now time.Time) []effect {
	c := s.children[name]
	if c == nil || c.phase == working {
		return nil
	}
	c.phase = working
	todo := []effect{tell{name, pod.Run{
		Pod: s.pod, Name: name, Found: found, Old: s.oldOf(name), Sources: s.sources,
		Done: c.role == pod.Init && c.passed,
	}}}
	switch s.phase {
	case active:
		todo = append(todo, s.letIn()...)
	case remaking:
		todo = append(todo, tell{name, s.leave()})
	case stopping:
		if s.ending.phase == telling {
			todo = append(todo, s.bid(now)...)
		}
	}
	return todo
}

// reported takes a child's report.
func (s *state) reported(name string, r pod.ContainerReport, now time.Time) []effect {
	c := s.children[name]
	if c == nil || c.phase != working {
		return nil
	}
	c.report = &r
	c.hooked, c.signaled = c.hooked || r.Hooked, c.signaled || r.Signaled
	if s.phase == active && r.Lost == s.sandbox.number {
		return s.remake(now)
	}
	if s.phase == active && r.All {
		return s.restartAll(name, now)
	}
	s.pass(c)
	if s.phase == active && (r.Status.State.Running != nil || r.Over) {
		s.sandbox.remakes = 0
	}
	todo := append(append(s.letIn(), s.resized()...), s.publish(now)...)
	todo = append(todo, s.examine()...)
	return append(todo, s.settle(now)...)
}

// tellAll says m to all that have had their Run.
func (s *state) tellAll(m any) []effect {
	var todo []effect
	for _, name := range s.names {
		if s.children[name].phase == working {
			todo = append(todo, tell{name, m})
		}
	}
	return todo
}

// all tells whether the last report of every child that there is is so.
func (s *state) all(so func(*pod.ContainerReport) bool) bool {
	for _, c := range s.children {
		if c.phase != awaited && (c.phase != working || c.report == nil || !so(c.report)) {
			return false
		}
	}
	return true
}
