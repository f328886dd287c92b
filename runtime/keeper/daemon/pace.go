package daemon

import "time"

// What a container prints is copied by its shim and by the keeper, whom its limits do
// not bind. So a stream that floods is read no faster than its rate: its writer waits,
// and nothing is lost.
const (
	paceBurst = 60 << 20              // bytes: more than a log keeps
	paceStep  = 20 * time.Millisecond // the shortest pause: it costs less to read much at once
)

// pace is until when a stream has used up its rate.
type pace struct {
	rate  int64 // bytes a second
	until time.Time
}

// after is how long to pause once n more bytes were read.
func (p *pace) after(n int, now time.Time) time.Duration {
	if p.rate <= 0 {
		return 0
	}
	if full := now.Add(-p.takes(paceBurst)); p.until.Before(full) {
		p.until = full
	}
	p.until = p.until.Add(p.takes(n))
	if ahead := p.until.Sub(now); ahead >= paceStep {
		return ahead
	}
	return 0
}

func (p *pace) takes(bytes int) time.Duration {
	return time.Duration(int64(bytes) * int64(time.Second) / p.rate)
}
