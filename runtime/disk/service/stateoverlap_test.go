package service

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/messages"
)

// slowState takes a minute to fail, so that no troupe-backup process starts.
type slowState struct {
	fixedState
	saves atomic.Int32
}

func (s *slowState) Save(context.Context, io.Writer) error {
	s.saves.Add(1)
	time.Sleep(time.Minute)
	return errors.New("no snapshot")
}

func TestRequestedAndScheduledStateBackupsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := &slowState{}
		s := New(Config{State: state, RunDir: t.TempDir()})
		var backups sync.WaitGroup
		for _, m := range []*messages.BackUpState{{Keep: 1}, {ClusterBackup: &messages.ClusterBackup{}}} {
			backups.Go(func() { _, _ = s.BackUpState(t.Context(), m) })
		}
		synctest.Wait()
		atFirst := state.saves.Load()
		backups.Wait()
		if atFirst != 1 || state.saves.Load() != 2 {
			t.Errorf("%d of %d backups started immediately, want 1 of 2", atFirst, state.saves.Load())
		}
	})
}
