package containerworker

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/messages"
)

// This file reports a container that outlives SIGKILL. The worker repeats the signal, but a process that sleeps
// uninterruptibly in the kernel exits only when its system call returns.

// The worker counts inspections instead of time, so that an outage of the runtime is not blamed on the container.
const (
	// maxSurvivedKills leaves a process the time to free much memory.
	maxSurvivedKills = int(30 * time.Second / recheck)
	// killsPerEvent keeps the Event recent, by which a list of "troupe why" finds a pod that still looks ready.
	killsPerEvent = int(5 * time.Minute / recheck)
	// maxKillFailures is the number of failed calls in a row from which the runtime is blamed.
	maxKillFailures = 5
)

// countSurvival records that an inspection has found the container running after its deadline.
func (s *state) countSurvival() []effect {
	if !s.termination.killed {
		return nil
	}
	s.termination.survivedKills++
	if s.termination.survivedKills%killsPerEvent != maxSurvivedKills {
		return nil
	}
	return []effect{containerEvent{corev1.EventTypeWarning, catalog.KillFailed, "Container " + s.spec.Name + " " + s.describeSurvival()}}
}

// killReason explains a container that may still be running after SIGKILL.
func (s *state) killReason() *messages.Reason {
	switch {
	case s.runtimeFailures >= maxKillFailures:
		return why.Waiting(catalog.RuntimeUnavailable, "cannot be killed, because the container runtime does not respond")
	case s.termination.survivedKills >= maxSurvivedKills:
		return why.Stuck(catalog.KillFailed, "%s", s.describeSurvival())
	case s.termination.goal == stopPermanently || s.stopRequested():
		return why.Waiting(catalog.Terminating, "is being killed, because its grace period has ended")
	}
	return why.Waiting(catalog.Restarting, "is being killed for a restart: %s", s.termination.message)
}

func (s *state) describeSurvival() string {
	const text = "has survived SIGKILL: a process is blocked in the kernel, probably by "
	if volumes := s.storageVolumes(); len(volumes) > 0 {
		return text + "I/O on " + strings.Join(volumes, " or ")
	}
	return text + "I/O on the node's disk, or by a device"
}

// storageVolumes names the container's volumes whose file system can hang independently of the node's own.
func (s *state) storageVolumes() (names []string) {
	for _, v := range s.pod.Spec.Volumes {
		isMounted := slices.ContainsFunc(s.spec.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == v.Name })
		isAttached := slices.ContainsFunc(s.spec.VolumeDevices, func(d corev1.VolumeDevice) bool { return d.Name == v.Name })
		isOnNode := v.ConfigMap != nil || v.Secret != nil || v.Projected != nil || v.DownwardAPI != nil || v.EmptyDir != nil || v.Image != nil
		switch {
		case isOnNode || !isMounted && !isAttached:
		case v.PersistentVolumeClaim != nil:
			names = append(names, "PVC "+v.PersistentVolumeClaim.ClaimName)
		default:
			names = append(names, "volume "+v.Name)
		}
	}
	return names
}
