package volume

import (
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"k8s.io/kubectl/pkg/util/term"

	"github.com/troupe-sh/troupe/internal/safetext"
)

// progress shows the bytes of a transfer: on a terminal in one line that it redraws, and
// otherwise in a new line every few seconds.
type progress struct {
	out      io.Writer
	action   string
	terminal bool
	total    int64 // 0: unknown. Set it before the transfer starts.

	mu    sync.Mutex
	done  int64
	next  time.Time // of the next update
	width int       // of the line on the terminal
	ended bool
}

const (
	redrawInterval = 200 * time.Millisecond
	logInterval    = 5 * time.Second
)

func newProgress(out io.Writer, action string) *progress {
	out = safetext.Unwrap(out)
	return &progress{out: out, action: action, terminal: term.TTY{Out: out}.IsTerminalOut()}
}

// Write implements [io.Writer]. It counts the bytes as transferred.
func (p *progress) Write(b []byte) (int, error) {
	p.add(len(b))
	return len(b), nil
}

func (p *progress) add(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done += int64(n)
	now := time.Now()
	if p.next.IsZero() {
		p.next = now.Add(redrawInterval)
	}
	if p.ended || now.Before(p.next) {
		return
	}
	line := fmt.Sprintf("%s: %s", p.action, humanize.Bytes(uint64(p.done)))
	if p.total > 0 {
		total := max(p.total, p.done)
		line += fmt.Sprintf(" of %s (%.0f%%)", humanize.Bytes(uint64(total)), 100*float64(p.done)/float64(total))
	}
	if p.terminal {
		p.draw(line)
		p.next = now.Add(redrawInterval)
	} else {
		fmt.Fprintln(p.out, line)
		p.next = now.Add(logInterval)
	}
}

// draw overwrites the line with spaces, because not every Windows console handles escape sequences.
func (p *progress) draw(line string) {
	if p.width > 0 || line != "" {
		fmt.Fprintf(p.out, "\r%-*s\r", p.width, line)
	}
	p.width = len(line)
}

// erase clears the line for another message.
func (p *progress) erase() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.draw("")
}

func (p *progress) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.draw("")
	p.ended = true
}
