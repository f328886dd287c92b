package podworker

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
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
	phase    volumesPhase
	epoch    uint64          // invalidates the timers of earlier requests
	adopted  bool            // containers used the volumes before this worker started, so stale ones are usable
	mounted  bool            // the volumes of all but the ephemeral containers have been set up
	paths    pod.VolumePaths // the usable volumes; shared with the container workers, so never modified
	failures int             // consecutive
	lastErr  error

	requested api.Sources  // of the latest request
	written   *api.Sources // what the files contain while they await an update; otherwise nil
}

// mount requests the pod's volumes, and retries if no reply arrives within volumeTimeout.
func (s *state) mount() []effect {
	s.volumes.epoch++
	s.volumes.phase = mountPending
	s.volumes.requested = s.sources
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
	effects := s.releaseSources() // a setup that hangs must not withhold them forever
	return append(effects, s.mount()...)
}

// containerSources returns the sources for the container workers, which are no newer than the volumes' files.
// Otherwise a container that waits for a key would start before that key's file exists.
func (s *state) containerSources() api.Sources { return ptr.Deref(s.volumes.written, s.sources) }

// releaseSources gives the container workers the sources of the request that has just finished.
func (s *state) releaseSources() []effect {
	if s.volumes.written == nil {
		return nil
	}
	s.volumes.written = nil
	if s.volumes.phase == mountOutdated {
		s.volumes.written = new(s.volumes.requested)
	}
	return s.reviseContainers()
}

// volumesMounted handles the reply of the volumes actor.
func (s *state) volumesMounted(m pod.Mounted, now time.Time) []effect {
	if s.phase == idle || m.UID != s.pod.UID || s.volumes.phase == mountIdle || s.phase >= finishing {
		return nil // when idle, the request predates this actor's restart
	}
	effects := s.releaseSources()
	changed := s.volumes.phase == mountOutdated
	s.volumes.phase = mountIdle
	s.volumes.epoch++ // invalidates the timeout
	s.volumes.add(m.Volumes)
	if m.Err == nil || m.Volumes != nil && s.hasRequiredVolumes() {
		s.volumes.mounted = true
	}
	for _, err := range unjoin(m.Err) {
		repeated := slices.ContainsFunc(unjoin(s.volumes.lastErr), func(last error) bool { return last.Error() == err.Error() })
		switch {
		case !onlyAwaitsPredecessor(err):
			effects = append(effects, recordEvent{corev1.EventTypeWarning, "FailedMount", err.Error()})
		case !repeated:
			effects = append(effects, recordEvent{corev1.EventTypeNormal, catalog.PreviousPodStopping, describeMountError(err)})
		}
	}
	s.volumes.lastErr = m.Err
	switch {
	case m.Err == nil:
		s.volumes.failures = 0
	case onlyAwaitsPredecessor(m.Err): // a growing back-off would keep the app down after the old pod has stopped
		s.volumes.failures = 1
	default:
		s.volumes.failures++
	}
	switch {
	case changed:
		effects = append(effects, s.mount()...)
	case m.Err != nil:
		effects = append(effects, wait{retryDelay(s.volumes.failures), mountRetry{s.volumes.epoch}})
	}
	if !s.volumes.mounted {
		return append(effects, s.reportStatus(now)...)
	}
	effects = append(effects, s.activate(now)...)
	return append(effects, s.startEligible()...)
}

// add records volumes that have been set up. A volume stays usable if a later setup fails, as it does when its
// source is deleted.
func (v *volumes) add(latest pod.VolumePaths) {
	paths := pod.VolumePaths{}
	maps.Copy(paths, v.paths)
	for name, path := range latest {
		if !path.Stale || v.adopted {
			paths[name] = path
		}
	}
	v.paths = paths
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

// hasRequiredVolumes reports whether the pod can start. A volume that only ephemeral containers use blocks only those.
func (s *state) hasRequiredVolumes() bool {
	return !slices.ContainsFunc(pod.Parts(s.pod), func(part pod.Part) bool {
		return part.Role != pod.Ephemeral && !s.volumes.paths.Covers(part.Container)
	})
}

// hasVolumes reports whether a container's volumes are usable.
func (s *state) hasVolumes(name string) bool {
	c := pod.PartOf(s.pod, name).Container
	return c == nil || s.volumes.paths.Covers(c)
}
