package certificates

import (
	"time"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

// correctTimes repairs the times that were recorded while the leader's clock was ahead.
func (p *pass) correctTimes() {
	// reset sets t to now if it is further ahead than a correct clock can have put it.
	reset := func(t *time.Time, ahead time.Duration) {
		if wallclock.IsFuture(*t, p.now.Add(ahead)) {
			*t = p.now
		}
	}
	resetBackoff := func(f *certificate.Failure) {
		reset(&f.Since, 0)
		if f.Mandatory {
			reset(&f.RetryAt, maxRetryAfter)
		} else {
			reset(&f.RetryAt, maxBackoff)
		}
	}
	r := p.record
	if i := r.Issued; i != nil {
		reset(&i.CheckAt, maxRenewalInfoInterval)
		// A local certificate from the future is not valid yet. An ACME CA has its own clock.
		if i.Issuer == certificate.LocalIssuer && wallclock.IsFuture(i.Obtained, p.now) {
			reset(&i.RenewAt, interimRetry)
		}
	}
	if r.Failure != nil {
		resetBackoff(r.Failure)
	}
	if r.Wait != nil {
		resetBackoff(&r.Wait.Failure)
	}
	if r.Order != nil {
		reset(&r.Order.Placed, 0)
		reset(&r.Order.Validating, 0)
	}
	for i := range r.Ordered {
		reset(&r.Ordered[i], 0)
	}
}
