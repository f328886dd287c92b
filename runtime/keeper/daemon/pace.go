package daemon

import "time"

// The shim and the keeper copy a container's output outside its resource limits. Reading is therefore
// rate-limited, which blocks the writer and loses nothing.
const (
	paceBurst = 60 << 20              // bytes: more than a log keeps
	paceStep  = 20 * time.Millisecond // the shortest pause: it costs less to read much at once
)

// pace is a stream's rate limiter. The bytes read so far use up its budget up to the time until.
type pace struct {
	rate  int64 // bytes a second
	until time.Time
}

// after returns how long to pause after reading n more bytes.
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
