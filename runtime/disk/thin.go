package disk

import (
	"context"
	"fmt"
	"time"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// thinCheckInterval is how often the free space is checked while a job fills a thin disk.
const thinCheckInterval = 100 * time.Millisecond

// checkThinSpace fails if d is thin, and the host has no space beyond its own reserve and that of other disks.
func (s *Store) checkThinSpace(d *disk) error {
	if !d.record.Load().Thin {
		return nil
	}
	free, err := s.spaceFor(d)
	if err == nil && free <= 0 {
		return fmt.Errorf("%w for a thin volume in %s, counting other volumes' unused reservations: free disk space, or use another node", tree.ErrNoRoom, s.dir)
	}
	return err
}

// watchThinSpace cancels a job once checkThinSpace fails. It polls, because a restore writes from another process.
func (s *Store) watchThinSpace(ctx context.Context, d *disk, cancel context.CancelCauseFunc) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(thinCheckInterval):
			if err := s.checkThinSpace(d); err != nil {
				cancel(err)
			}
		}
	}
}
