package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Limit changes the limits of a sandbox's cgroup. It records them only after applying them, so that a crash in
// between leads to a retry.
func (s *Store) Limit(_ context.Context, id string, r container.Resources) error {
	if !validID(id) {
		return fmt.Errorf("limit sandbox %q: %w", id, container.ErrInvalid)
	}
	defer s.sandboxLocks.lock(id)()
	rec, _, err := s.readRecord(id)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !s.ready(rec) {
		return fmt.Errorf("limit sandbox %s: %w", id, container.ErrNotReady)
	}
	if err == nil {
		err = cgroup.Resize(s.Paths(rec.Spec).Cgroup, r)
	}
	rec.Spec.Resources = r
	if err == nil {
		err = s.assignExclusiveCPUs(rec.Spec)
	}
	if err != nil {
		return fmt.Errorf("limit sandbox %s: %w", id, err)
	}
	if err := s.writeRecord(rec); err != nil {
		return fmt.Errorf("limit sandbox %s: %w", id, err)
	}
	return nil
}
