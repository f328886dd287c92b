package volume

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Detacher returns the function with which [disk.Store] takes a failed volume away from a pod. The containers restart
// by their policy. They get no grace period: they cannot save anything, and a clean exit could complete a Job.
func (v *Volumes) Detacher(runtime container.Runtime, recordEvent func(pod.Note)) disk.Detach {
	return func(ctx context.Context, u disk.User) error {
		p := v.Storage.Pod(u.Pod)
		if p == nil {
			return nil // it was deleted, and its containers are being stopped
		}
		all, err := runtime.Containers(ctx)
		if err != nil {
			return fmt.Errorf("list containers: %w", err)
		}
		recordEvent(pod.Note{
			Pod: p, Type: corev1.EventTypeWarning, Reason: "VolumeRemounting", At: time.Now(),
			Message: fmt.Sprintf("PVC %s became read-only, usually because the node's disk was full. Killing its containers to mount it again. Writes that were not synced may be lost", u.Claim),
		})
		mountsClaim, err := v.unbindClaim(p, u.Claim)
		for _, c := range all {
			if c.Pod.UID != string(p.UID) || !mountsClaim[c.Name] {
				continue
			}
			if killErr := runtime.Signal(ctx, c.ID, syscall.SIGKILL); !errors.Is(killErr, container.ErrNotFound) {
				err = errors.Join(err, killErr)
			}
		}
		return err
	}
}

// unbindClaim removes the subPaths of a PVC, which each start binds again. It returns the names of the containers that
// mount the PVC.
func (v *Volumes) unbindClaim(p *corev1.Pod, claim string) (mountsClaim map[string]bool, err error) {
	isClaim := map[string]bool{}
	for _, vol := range p.Spec.Volumes {
		isClaim[vol.Name] = api.ClaimOf(p, &vol) == claim
	}
	mountsClaim = map[string]bool{}
	for _, c := range containers(p) {
		for i, m := range c.VolumeMounts {
			if isClaim[m.Name] {
				mountsClaim[c.Name] = true
				err = errors.Join(err, unbind(filepath.Join(v.dir, string(p.UID), subpathsDir, m.Name, c.Name, strconv.Itoa(i))))
			}
		}
	}
	return mountsClaim, err
}
