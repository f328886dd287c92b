package output

import (
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"k8s.io/kubectl/pkg/util/term"

	"github.com/troupe-sh/troupe/internal/safetext"
)

// Progress shows the bytes of a transfer: on a terminal in one line that it redraws, and
// otherwise in a new line every few seconds.
type Progress struct {
	out      io.Writer
	terminal bool

	mu     sync.Mutex
	action string
	done   int64
	total  int64 // 0: unknown
	began  time.Time
	clock  *time.Timer // updates the elapsed time
	next   time.Time   // of the next update
	width  int         // of the line on the terminal
	ended  bool
}

const (
	redrawInterval = 200 * time.Millisecond
	logInterval    = 5 * time.Second
)

// NewProgress returns a Progress that shows nothing until bytes flow or [QuietWait] has passed.
func NewProgress(out io.Writer, action string) *Progress {
	out = safetext.Unwrap(out)
	p := &Progress{out: out, action: action, terminal: term.TTY{Out: out}.IsTerminalOut(), began: time.Now()}
	explanations.Add(1)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clock = time.AfterFunc(QuietWait, p.tick)
	return p
}

// StartProgress returns a Progress that shows the action immediately.
func StartProgress(out io.Writer, action string) *Progress {
	p := NewProgress(out, action)
	p.tick()
	return p
}

func (p *Progress) tick() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.ended {
		p.showIfDue()
		p.clock.Reset(time.Second)
	}
}

// Write implements [io.Writer]. It counts the bytes as transferred.
func (p *Progress) Write(b []byte) (int, error) {
	p.Add(len(b))
	return len(b), nil
}

// Add counts n bytes as transferred.
func (p *Progress) Add(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done += int64(n)
	if p.next.IsZero() {
		p.next = time.Now().Add(redrawInterval)
	}
	p.showIfDue()
}

// Set shows the position of a transfer that runs elsewhere. The first position of each action is never delayed.
func (p *Progress) Set(action string, done, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	firstTotal := p.total == 0 && total > 0
	if action != p.action || firstTotal {
		p.next = time.Time{}
	}
	p.action, p.done, p.total = action, done, total
	p.showIfDue()
}

// SetTotal sets the size of the transfer.
func (p *Progress) SetTotal(n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.total = n
}

// Done returns the bytes transferred.
func (p *Progress) Done() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.done
}

func (p *Progress) showIfDue() {
	switch now := time.Now(); {
	case p.ended || now.Before(p.next):
	case p.terminal:
		p.draw(p.line())
		p.next = now.Add(redrawInterval)
	default:
		fmt.Fprintln(p.out, p.line())
		p.next = now.Add(logInterval)
	}
}

func (p *Progress) line() string {
	line := safetext.Line(p.action, safetext.MaxMessage)
	if p.done > 0 || p.total > 0 {
		line += ": " + humanize.Bytes(uint64(p.done))
	}
	if p.total > 0 {
		total := max(p.total, p.done)
		line += fmt.Sprintf(" of %s (%.0f%%)", humanize.Bytes(uint64(total)), 100*float64(p.done)/float64(total))
	}
	if elapsed := time.Since(p.began).Truncate(time.Second); elapsed > 0 {
		line += ", " + elapsed.String()
	}
	return line
}

// draw overwrites the line with spaces, because not every Windows console handles escape sequences.
func (p *Progress) draw(line string) {
	if size := (term.TTY{Out: p.out}).GetSize(); size != nil && size.Width > 0 {
		// A line that wraps cannot be overwritten. Keep its end, which has the figures.
		line = line[max(0, len(line)+1-int(size.Width)):]
	}
	if p.width > 0 || line != "" {
		fmt.Fprintf(p.out, "\r%-*s\r", p.width, line)
	}
	p.width = len(line)
}

// Erase clears the line for another message.
func (p *Progress) Erase() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.draw("")
}

// End clears the line for good.
func (p *Progress) End() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.draw("")
	if !p.ended {
		p.ended = true
		p.clock.Stop()
		explanations.Add(-1)
	}
}
