package raftlog

import (
	"context"
	"errors"
	"sync"
	"time"
)

// lifecycle tracks the journal's background goroutines.
type lifecycle struct {
	closed chan struct{}
	ctx    context.Context // canceled when the journal closes
	cancel context.CancelFunc

	spawnMu sync.Mutex // orders spawn and signalClose
	running sync.WaitGroup
}

func newLifecycle() *lifecycle {
	l := &lifecycle{closed: make(chan struct{})}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// spawn runs f in a goroutine that Close waits for. It returns false if the journal is closed.
func (l *lifecycle) spawn(f func()) bool {
	l.spawnMu.Lock()
	defer l.spawnMu.Unlock()
	if l.isClosed() {
		return false
	}
	l.running.Go(f)
	return true
}

func (l *lifecycle) isClosed() bool {
	select {
	case <-l.closed:
		return true
	default:
		return false
	}
}

// signalClose prevents new goroutines and signals the running ones to stop.
func (l *lifecycle) signalClose() {
	l.spawnMu.Lock()
	close(l.closed)
	l.spawnMu.Unlock()
	l.cancel()
}

const transferTimeout = 5 * time.Second // for a leadership transfer

// Close implements [journal.Journal]. A leader first transfers leadership to another voter.
func (j *Journal) Close() error {
	j.closeOnce.Do(func() {
		if j.leaderTerm.Load() != 0 && j.otherVoters() > 0 {
			ctx, cancel := context.WithTimeout(context.Background(), transferTimeout)
			if err := j.TransferLeadership(ctx); err != nil {
				j.log.Warn("journal: leadership transfer failed; the other servers will hold an election", "error", err)
			}
			cancel()
		}
		j.closeErr = j.shutdown()
	})
	return j.closeErr
}

func (j *Journal) shutdown() error {
	j.autopilot.close()
	j.signalClose()
	// Raft may be blocked in a disk write that keeps failing and is being retried.
	j.stable.stopRetries()
	j.leaderConn.close()
	// Close the transport first: Raft's shutdown waits for outstanding RPCs.
	err := errors.Join(j.transport.Close(), j.raft.Shutdown().Error())
	j.running.Wait()
	return errors.Join(err, j.closeStores())
}
