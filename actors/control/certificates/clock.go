package certificates

import (
	"time"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

// correctTimes repairs the timestamps in the certificate's record that were written while the leader's clock
// was ahead. They would otherwise delay retries and renewals until that wrong time comes.
func (p *reconciliation) correctTimes() {
	// resetIfBeyond sets t to now if it is more than maxAhead in the future. maxAhead is the longest delay
	// with which t is ever scheduled, or 0 for the time of a past event.
	resetIfBeyond := func(t *time.Time, maxAhead time.Duration) {
		if wallclock.IsFuture(*t, p.now.Add(maxAhead)) {
			*t = p.now
		}
	}
	resetBackoff := func(f *certificate.Failure) {
		resetIfBeyond(&f.Since, 0)
		if f.Mandatory { // the CA has demanded the wait
			resetIfBeyond(&f.RetryAt, maxRetryAfter)
		} else {
			resetIfBeyond(&f.RetryAt, maxBackoff)
		}
	}
	record := p.record
	if i := record.Issued; i != nil {
		resetIfBeyond(&i.CheckAt, maxRenewalInfoInterval) // the next request for the CA's renewal information
		// A certificate that the local CA signed in the future is not valid yet, so renew it now, unless a retry of
		// that renewal is already scheduled. An ACME CA has its own clock.
		if i.Issuer == certificate.LocalIssuer && wallclock.IsFuture(i.Obtained, p.now) {
			resetIfBeyond(&i.RenewAt, interimRetry)
		}
	}
	if record.Failure != nil {
		resetBackoff(record.Failure)
	}
	if record.Wait != nil { // the last wait that a CA demanded
		resetBackoff(&record.Wait.Failure)
	}
	if record.Order != nil {
		resetIfBeyond(&record.Order.Placed, 0)
		resetIfBeyond(&record.Order.Validating, 0)
	}
	for i := range record.Issuances {
		resetIfBeyond(&record.Issuances[i].At, 0)
	}
	for i := range record.Ordered { // the times of the orders that count against the namespace's limit
		resetIfBeyond(&record.Ordered[i], 0)
	}
}
