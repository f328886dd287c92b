package raftlog

import (
	"context"
	"errors"
	"sync"
	"time"
)

// life is that of the journal's goroutines.
type life struct {
	closed  chan struct{}
	stopped context.Context // done with closed
	stop    context.CancelFunc

	ending  sync.Mutex // orders spawn and end
	running sync.WaitGroup
}

func newLife() *life {
	l := &life{closed: make(chan struct{})}
	l.stopped, l.stop = context.WithCancel(context.Background())
	return l
}

// spawn runs f until it ends; Close waits for it. It returns false when the
// journal is closed.
func (l *life) spawn(f func()) bool {
	l.ending.Lock()
	defer l.ending.Unlock()
	if l.isClosed() {
		return false
	}
	l.running.Go(f)
	return true
}

func (l *life) isClosed() bool {
	select {
	case <-l.closed:
		return true
	default:
		return false
	}
}

// end lets nothing begin any more, and tells what runs.
func (l *life) end() {
	l.ending.Lock()
	close(l.closed)
	l.ending.Unlock()
	l.stop()
}

const transferTime = 5 * time.Second // at Close, at most

// Close implements [journal.Journal]. A leader hands on to another voter first.
func (j *Journal) Close() error {
	j.once.Do(func() {
		if j.term.Load() != 0 && j.otherVoters() > 0 {
			ctx, cancel := context.WithTimeout(context.Background(), transferTime)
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
	j.end()
	j.ballot.release()
	j.asker.close()
	// The wire first: raft waits for what it has asked of others.
	err := errors.Join(j.wire.Close(), j.raft.Shutdown().Error())
	j.running.Wait()
	return errors.Join(err, j.closeStores())
}
