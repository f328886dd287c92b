//go:build linux

package node

import (
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// progressInterval is the shortest time between two lines of progress, and before the first.
const progressInterval = 3 * time.Second

// upProgress prints what "troupe up" is waiting for, unless that is the same as in the previous line.
type upProgress struct {
	describe atomic.Pointer[func() string]
}

// waitFor names the current wait. An empty text means that there is none, or that it prints its own progress.
func (p *upProgress) waitFor(what string) { p.follow(func() string { return what }) }

// follow is waitFor for a description that changes.
func (p *upProgress) follow(describe func() string) { p.describe.Store(&describe) }

// start prints the progress until stop is called.
func (p *upProgress) start(out io.Writer) (stop func()) {
	p.waitFor("")
	stopped := make(chan struct{})
	var printing sync.WaitGroup
	printing.Go(func() {
		for last := ""; ; {
			select {
			case <-stopped:
				return
			case <-time.After(progressInterval):
			}
			if what := (*p.describe.Load())(); what != "" && what != last {
				fmt.Fprintln(out, "waiting for", what)
				last = what
			}
		}
	})
	return func() {
		close(stopped)
		printing.Wait()
	}
}
