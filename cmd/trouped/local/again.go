package local

import (
	"log/slog"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
)

const (
	againAfter = time.Second // doubles with each end or failure in a row
	againMost  = 30 * time.Second
)

// keepUp starts a program again when it ends: at once, and later and later while
// it does not stay. wait returns when the program has ended, or an error when that
// can no longer be told; then keepUp returns too.
func keepUp[P any](log *slog.Logger, program P, wait func(P) error, start func() (P, error)) {
	short := 0 // lives and tries in a row that were
	for {
		since := time.Now()
		if err := wait(program); err != nil {
			log.Error("stopped monitoring the process", "error", err)
			return
		}
		if time.Since(since) > againMost {
			short = 0
		}
		for ; ; short++ {
			if short > 0 {
				time.Sleep(mailbox.Pause(short, againAfter, againMost))
			}
			log.Warn("the process exited; restarting it")
			again, err := start()
			if err == nil {
				program = again
				short++
				break
			}
			log.Error("cannot start the process", "error", err)
		}
	}
}
