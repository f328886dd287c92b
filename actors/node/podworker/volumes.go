package podworker

import (
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// volumesPhase is where the pod stands with the actor volumes.
type volumesPhase uint8

const (
	answered volumesPhase = iota // it has said how they are, or was never asked
	asked                        // it is at them
	outdated                     // and what they are made of has changed since
)

func (p volumesPhase) String() string { return [...]string{"answered", "asked", "outdated"}[p] }

// volumes are what the pod's containers mount.
type volumes struct {
	phase    volumesPhase
	turn     uint64 // of asking: timers of an earlier one mean nothing
	located  bool   // they were last asked for with the pod's address
	known    bool   // all were mounted once
	mounts   map[string][]container.Mount
	wrong    map[string]error // what is wrong with the mounts of one container alone
	failures int              // times in a row that not all was well
	why      error            // it was not the last time
}

// mount asks for the volumes, and again if nobody says anything for long.
func (s *state) mount() []effect {
	s.volumes.turn++
	s.volumes.phase, s.volumes.located = asked, s.sandbox.last != nil
	return []effect{mount{}, wait{overdue, mountRetry{s.volumes.turn}}}
}

// remount asks for files that are as the sources now are.
func (s *state) remount() []effect {
	if s.volumes.phase != answered {
		s.volumes.phase = outdated
		return nil
	}
	return s.mount()
}

func (s *state) mountRetry(turn uint64) []effect {
	if turn != s.volumes.turn || s.phase < preparing || s.phase >= finishing {
		return nil
	}
	return s.mount()
}

// addressed is the pod as its volumes are made for it: with its address as soon
// as it is known here, and without the mounts that are deferred.
func (s *state) addressed() *corev1.Pod {
	p := *s.pod
	if s.sandbox.last != nil {
		p.Status.PodIP = pod.AddrOf(s.pod, s.machine, s.sandbox.last.Addr)
	}
	var nobody corev1.Container // mounts their volumes whole, so that those count as used
	for _, all := range []*[]corev1.Container{&p.Spec.InitContainers, &p.Spec.Containers} {
		*all = slices.Clone(*all)
		for i, c := range *all {
			if child := s.children[c.Name]; child == nil || !child.deferred {
				continue
			}
			for _, m := range c.VolumeMounts {
				nobody.VolumeMounts = append(nobody.VolumeMounts, corev1.VolumeMount{Name: m.Name, MountPath: m.MountPath})
			}
			(*all)[i].VolumeMounts = nil
		}
	}
	if nobody.VolumeMounts != nil {
		p.Spec.InitContainers = append(p.Spec.InitContainers, nobody)
	}
	return &p
}

// volumesMounted takes what became of mounting.
func (s *state) volumesMounted(m pod.Mounted, now time.Time) []effect {
	if s.phase == idle || m.UID != s.pod.UID || s.volumes.phase == answered || s.phase >= finishing {
		return nil // in idle, it was asked in this actor's earlier life
	}
	changed := s.volumes.phase == outdated
	s.volumes.phase = answered
	s.volumes.turn++ // timers are void
	wrong, todo := faults(m.Err)
	whole := len(todo) == 0
	if whole {
		s.volumes.mounts, s.volumes.wrong, s.volumes.known = m.Mounts, wrong, true
		s.readmit()
	}
	s.volumes.why = m.Err
	if s.volumes.failures++; m.Err == nil {
		s.volumes.failures = 0
	}
	switch {
	case changed:
		todo = append(todo, s.mount()...)
	case m.Err != nil:
		todo = append(todo, wait{delay(s.volumes.failures), mountRetry{s.volumes.turn}})
	}
	if !whole {
		// The address goes into the status now: a mount's path may be made of it.
		return append(todo, s.publish(now)...)
	}
	return append(append(todo, s.enter(now)...), s.letIn()...)
}

// faults tells what is wrong with one container's mounts alone, by its name, and
// notes of what concerns them all.
func faults(err error) (wrong map[string]error, notes []effect) {
	wrong = map[string]error{}
	for _, err := range each(err) {
		if own := (*pod.MountError)(nil); errors.As(err, &own) {
			wrong[own.Container] = own
		} else {
			notes = append(notes, note{corev1.EventTypeWarning, "FailedMount", err.Error()})
		}
	}
	return wrong, notes
}

// each is the errors that err joins.
func each(err error) []error {
	if err == nil {
		return nil
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()
	}
	return []error{err}
}

// readmit tells those again whose mounts were wrong: the volumes have answered.
func (s *state) readmit() {
	for _, c := range s.children {
		if c.barred {
			c.entered, c.barred = 0, false
		}
	}
}

// hasMounts tells whether it is known what a container mounts. While the volumes
// are asked once more, nobody hears that something is wrong with it.
func (s *state) hasMounts(name string) bool {
	if s.volumes.wrong[name] != nil {
		return s.volumes.phase == answered
	}
	return len(s.volumes.mounts[name]) >= s.children[name].needs
}
