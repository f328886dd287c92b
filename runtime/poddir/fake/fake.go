// Package fake is an in-memory replacement for package poddir, for tests.
package fake

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Dir fakes poddir.Dir.
type Dir struct {
	now     func() time.Time
	message func(containerID string) string

	mu           sync.Mutex
	terminations map[types.UID]termination
	logs         map[types.UID]map[string]bool // by path
	removed      []string

	checkpoints map[types.UID]map[string]checkpoint // by container name
}

type termination struct {
	pod.Ending
	graceDeadline time.Time
}

// New returns an empty Dir. message supplies a container's termination message.
func New(now func() time.Time, message func(containerID string) string) *Dir {
	return &Dir{
		now: now, message: message, terminations: map[types.UID]termination{}, logs: map[types.UID]map[string]bool{},
		checkpoints: map[types.UID]map[string]checkpoint{},
	}
}

// PutLog simulates a leftover log file of a pod.
func (d *Dir) PutLog(uid types.UID, path string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.logs[uid] == nil {
		d.logs[uid] = map[string]bool{}
	}
	d.logs[uid][path] = true
}

// Reboot discards the termination records and the parts of checkpoints that a reboot invalidates.
func (d *Dir) Reboot() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.terminations = map[types.UID]termination{}
	for _, byName := range d.checkpoints {
		for name, c := range byName {
			c.ContainerCheckpoint, c.killAt = c.AfterReboot(), time.Time{}
			byName[name] = c
		}
	}
}

// Removed returns the paths that were passed to RemoveLog.
func (d *Dir) Removed() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.removed)
}

// SaveEnding stores the progress of a pod's termination.
func (d *Dir) SaveEnding(_ context.Context, uid types.UID, end pod.Ending) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.terminations[uid] = termination{end, d.now().Add(end.Left)}
	return nil
}

// Ending returns the stored progress, with the remaining grace period.
func (d *Dir) Ending(_ context.Context, uid types.UID) (pod.Ending, bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	end, ok := d.terminations[uid]
	end.Left = max(end.graceDeadline.Sub(d.now()), 0)
	return end.Ending, ok, nil
}

// Pods returns the pods that have a saved termination, checkpoints or logs.
func (d *Dir) Pods(context.Context) ([]types.UID, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := map[types.UID]bool{}
	for uid := range d.terminations {
		all[uid] = true
	}
	for uid := range d.checkpoints {
		all[uid] = true
	}
	for uid := range d.logs {
		all[uid] = true
	}
	return slices.Sorted(maps.Keys(all)), nil
}

// Remove deletes a pod's saved termination, checkpoints and logs.
func (d *Dir) Remove(_ context.Context, uid types.UID) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.terminations, uid)
	delete(d.checkpoints, uid)
	delete(d.logs, uid)
	return nil
}

// Used reports a small, constant disk usage.
func (d *Dir) Used(context.Context, types.UID) (pod.Files, error) { return pod.Files{All: 4096}, nil }

// RemoveLog deletes a log, and records its path for Removed.
func (d *Dir) RemoveLog(_ context.Context, path string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.removed = append(d.removed, path)
	for uid, logs := range d.logs {
		delete(logs, path)
		if len(logs) == 0 {
			delete(d.logs, uid)
		}
	}
	return nil
}

// TerminationMessage calls the function that was passed to New.
func (d *Dir) TerminationMessage(_ context.Context, c container.Container, _ corev1.TerminationMessagePolicy) string {
	return d.message(c.ID)
}
