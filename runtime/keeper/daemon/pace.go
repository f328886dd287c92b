package daemon

import "time"

// The shim and the keeper copy a container's output outside its resource limits. Reading is therefore
// rate-limited, which blocks the writer and loses nothing.
const (
	paceBurst = 60 << 20              // bytes: more than a log keeps
	paceStep  = 20 * time.Millisecond // the shortest pause: it costs less to read much at once
)

// rateLimiter is a token bucket for one stream.
type rateLimiter struct {
	rate       int64     // bytes a second
	spentUntil time.Time // when the bytes read so far would have been read at exactly rate
}

// delayAfter returns how long to pause after reading n more bytes.
func (p *rateLimiter) delayAfter(n int, now time.Time) time.Duration {
	if p.rate <= 0 {
		return 0
	}
	// An idle stream saves up at most paceBurst bytes.
	if earliest := now.Add(-p.timeToRead(paceBurst)); p.spentUntil.Before(earliest) {
		p.spentUntil = earliest
	}
	p.spentUntil = p.spentUntil.Add(p.timeToRead(n))
	if ahead := p.spentUntil.Sub(now); ahead >= paceStep {
		return ahead
	}
	return 0
}

func (p *rateLimiter) timeToRead(bytes int) time.Duration {
	return time.Duration(int64(bytes) * int64(time.Second) / p.rate)
}
