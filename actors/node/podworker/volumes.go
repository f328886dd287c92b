package podworker

import (
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// volumesPhase is the state of the pod's request to the volumes actor.
type volumesPhase uint8

const (
	mountIdle     volumesPhase = iota // no request is in flight
	mountPending                      // a request is in flight
	mountOutdated                     // its inputs have changed, so another request must follow
)

func (p volumesPhase) String() string { return [...]string{"idle", "pending", "outdated"}[p] }

// volumes tracks the setup of the pod's volumes.
type volumes struct {
	phase         volumesPhase
	epoch         uint64 // invalidates the timers of earlier requests
	hadPodIP      bool   // the last request included the pod IP
	mounted       bool   // all volumes have been mounted at least once
	mounts        map[string][]container.Mount
	containerErrs map[string]error // mount errors that affect only one container, by its name
	failures      int              // consecutive
	lastErr       error
}

// mount requests the pod's volumes, and retries if no reply arrives within volumeTimeout.
func (s *state) mount() []effect {
	s.volumes.epoch++
	s.volumes.phase = mountPending
	s.volumes.hadPodIP = s.sandbox.observed != nil
	return []effect{mount{}, wait{volumeTimeout, mountRetry{s.volumes.epoch}}}
}

// remount refreshes the volumes, after the request in flight if there is one.
func (s *state) remount() []effect {
	if s.volumes.phase != mountIdle {
		s.volumes.phase = mountOutdated
		return nil
	}
	return s.mount()
}

// refreshCertificates updates a terminating pod's volumes if its certificate sources differ from before, because a
// grace period can outlast a certificate. No container waits for the reply, so volumesMounted ignores it.
func (s *state) refreshCertificates(before api.Sources) []effect {
	usesVolumes := s.phase == stopping && s.volumes.mounted && s.mayBeRunning()
	if !usesVolumes || s.sources.SameCertificates(before) {
		return nil
	}
	return []effect{mount{}}
}

func (s *state) mountRetry(epoch uint64) []effect {
	if epoch != s.volumes.epoch || s.phase < preparing || s.phase >= finishing {
		return nil
	}
	return s.mount()
}

// podForVolumes returns the pod to send to the volumes actor: with the pod IP if it is known, and without the
// deferred mounts. A container with a subPath has its mounts deferred until the init containers before it have
// run, because they may create that path.
func (s *state) podForVolumes() *corev1.Pod {
	p := *s.pod
	if s.sandbox.observed != nil {
		p.Status.PodIP = pod.AddrOf(s.pod, s.machine, s.sandbox.observed.Addr)
		p.Status.PodIPs = pod.IPs(s.pod, s.machine, s.sandbox.observed.Addr, s.sandbox.observed.Addr6)
	}
	var placeholder corev1.Container // mounts the deferred volumes without subPaths, so that they count as used
	for _, all := range []*[]corev1.Container{&p.Spec.InitContainers, &p.Spec.Containers} {
		*all = slices.Clone(*all)
		for i, c := range *all {
			if child := s.children[c.Name]; child == nil || !child.mountsDeferred {
				continue
			}
			for _, m := range c.VolumeMounts {
				placeholder.VolumeMounts = append(placeholder.VolumeMounts, corev1.VolumeMount{Name: m.Name, MountPath: m.MountPath})
			}
			(*all)[i].VolumeMounts = nil
		}
	}
	if placeholder.VolumeMounts != nil {
		p.Spec.InitContainers = append(p.Spec.InitContainers, placeholder)
	}
	return &p
}

// volumesMounted handles the reply of the volumes actor.
func (s *state) volumesMounted(m pod.Mounted, now time.Time) []effect {
	if s.phase == idle || m.UID != s.pod.UID || s.volumes.phase == mountIdle || s.phase >= finishing {
		return nil // when idle, the request predates this actor's restart
	}
	changed := s.volumes.phase == mountOutdated
	s.volumes.phase = mountIdle
	s.volumes.epoch++ // invalidates the timeout
	containerErrs, effects := splitMountErrors(m.Err)
	mounted := len(effects) == 0 // no error affects the whole pod
	if mounted {
		s.volumes.mounts = m.Mounts
		s.volumes.containerErrs = containerErrs
		s.volumes.mounted = true
		s.retryFailedMounts()
	}
	s.volumes.lastErr = m.Err
	if m.Err == nil {
		s.volumes.failures = 0
	} else {
		s.volumes.failures++
	}
	switch {
	case changed:
		effects = append(effects, s.mount()...)
	case m.Err != nil:
		effects = append(effects, wait{retryDelay(s.volumes.failures), mountRetry{s.volumes.epoch}})
	}
	if !mounted {
		// Report the pod IP now, because a subPathExpr may need it.
		return append(effects, s.reportStatus(now)...)
	}
	effects = append(effects, s.activate(now)...)
	return append(effects, s.startEligible()...)
}

// splitMountErrors returns the errors that affect a single container, by its name, and FailedMount Events
// for those that affect the whole pod.
func splitMountErrors(err error) (containerErrs map[string]error, events []effect) {
	containerErrs = map[string]error{}
	for _, err := range unjoin(err) {
		var mountErr *pod.MountError
		if errors.As(err, &mountErr) {
			containerErrs[mountErr.Container] = mountErr
		} else {
			events = append(events, recordEvent{corev1.EventTypeWarning, "FailedMount", err.Error()})
		}
	}
	return containerErrs, events
}

// unjoin is the inverse of [errors.Join].
func unjoin(err error) []error {
	if err == nil {
		return nil
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()
	}
	return []error{err}
}

// retryFailedMounts makes startEligible resend pod.Enter to the containers that had a mount error.
func (s *state) retryFailedMounts() {
	for _, c := range s.children {
		if c.mountFailed {
			c.enteredGeneration, c.mountFailed = 0, false
		}
	}
}

// hasMounts reports whether a container's mounts, or its mount error, are known. An error is withheld while
// a new request is in flight.
func (s *state) hasMounts(name string) bool {
	if s.volumes.containerErrs[name] != nil {
		return s.volumes.phase == mountIdle
	}
	return len(s.volumes.mounts[name]) >= s.children[name].expectedMounts
}
