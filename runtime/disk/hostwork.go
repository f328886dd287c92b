package disk

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// hostScratch begins the name of a [Store.WorkOnHost] call's directory in [Store.StagingDir].
const hostScratch = "host-"

// WorkOnHost is like [Store.Work] for files of the host, which r describes. [Work.Pause] freezes the writers.
func (s *Store) WorkOnHost(ctx context.Context, r Record, writers []types.UID, f func(context.Context, *Work) error) error {
	if err := os.MkdirAll(s.StagingDir(), 0o700); err != nil {
		return err
	}
	_, spare, err := s.freeSpace()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(s.StagingDir(), hostScratch)
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	return f(ctx, &Work{Record: r, Scratch: tree.Scratch{Dir: dir, Spare: spare}, Moment: time.Now(), store: s, disk: &disk{}, writers: writers})
}

// wasWorkingOnHost reports whether the previous agent has stopped during [Store.WorkOnHost].
func (s *Store) wasWorkingOnHost() bool {
	leftovers, _ := filepath.Glob(filepath.Join(s.StagingDir(), hostScratch+"*")) // fails only for a bad pattern
	return len(leftovers) > 0
}

// AgentDir returns the data directory of the agent whose disks s manages.
func (s *Store) AgentDir() string { return filepath.Dir(s.dir) }
