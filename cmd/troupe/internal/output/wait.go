package output

import (
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/troupe-sh/troupe/internal/safetext"
)

const (
	// QuietWait is how long a command can wait without a message.
	QuietWait = 3 * time.Second

	reminderInterval = 30 * time.Second
)

// explanations counts the waits and transfers that currently tell the user why the command takes time.
var explanations atomic.Int32

// Await prints what the command is waiting for, after [QuietWait] and then regularly, until stop is called. The
// formatted text follows "waiting for".
func Await(out io.Writer, format string, args ...any) (stop func()) {
	explanations.Add(1)
	return (&wait{out: out, subject: fmt.Sprintf(format, args...), explains: true}).start(QuietWait)
}

// AwaitIfUnexplained is [Await] for code that does not know the purpose of its wait. It starts after delay, and stays
// silent while another wait or a [Progress] is in effect.
func AwaitIfUnexplained(out io.Writer, delay time.Duration, subject string) (stop func()) {
	return (&wait{out: out, subject: subject}).start(delay)
}

type wait struct {
	out     io.Writer
	subject string
	began   time.Time

	mu       sync.Mutex
	timer    *time.Timer
	explains bool // counted in explanations
	stopped  bool
}

func (w *wait) start(delay time.Duration) (stop func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began = time.Now()
	w.timer = time.AfterFunc(delay, w.remind)
	return sync.OnceFunc(w.stop)
}

func (w *wait) remind() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopped {
		return
	}
	if w.explains = w.explains || explanations.CompareAndSwap(0, 1); w.explains {
		fmt.Fprintf(w.out, "waiting for %s (%s)\n", safetext.Line(w.subject, safetext.MaxMessage), time.Since(w.began).Truncate(time.Second))
	}
	w.timer.Reset(reminderInterval)
}

func (w *wait) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
	w.timer.Stop()
	if w.explains {
		explanations.Add(-1)
	}
}
