package daemon

import "time"

// What a container prints is copied by its shim and by the keeper, whom its limits do
// not bind. So a stream that floods is read no faster than this: its writer waits, and
// nothing is lost. The burst is more than a log keeps.
const (
	paceRate  = 10 << 20 // bytes a second
	paceBurst = 6 * time.Second
	paceStep  = 20 * time.Millisecond // the shortest pause: it costs less to read much at once
)

// pace is until when a stream has used up its rate.
type pace struct{ until time.Time }

// after is how long to pause once n more bytes were read.
func (p *pace) after(n int, now time.Time) time.Duration {
	if full := now.Add(-paceBurst); p.until.Before(full) {
		p.until = full
	}
	p.until = p.until.Add(time.Duration(n) * time.Second / paceRate)
	if ahead := p.until.Sub(now); ahead >= paceStep {
		return ahead
	}
	return 0
}
