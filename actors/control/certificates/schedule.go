package certificates

import (
	"time"

	"github.com/troupe-sh/troupe/api/certificate"
)

// This file holds the timeouts and backoffs of certificate orders. A self-check is Troupe's own test of an ACME
// challenge, before it asks the CA to validate it. An interim certificate is from the local CA, and is served
// until the ACME CA has issued one.

const (
	maxRetryAfter = 8 * 24 * time.Hour // the longest wait that a CA can demand
	reorderDelay  = 30 * time.Second   // after an order that has waited for its self-check
	maxBackoff    = 6 * time.Hour      // unless the CA demands more
	interimRetry  = time.Hour          // after a failure to renew an interim certificate

	maxRenewalInfoInterval = 24 * time.Hour

	checkGrace = 5 * time.Second // before a failing self-check is reported: nodes need time to learn a challenge

	// These count from the first request to validate an order.
	slowOrder           = 5 * time.Minute  // until the wait is reported as a problem
	revalidationTimeout = 10 * time.Minute // while the CA reports a failed validation that can be repeated
	validationTimeout   = time.Hour
	orderTimeout        = 24 * time.Hour

	// exemptRenewals is how many attempts to renew a certificate bypass its namespace's limit.
	exemptRenewals = 10

	cleanupAttempts = 3
	cleanupDelay    = 10 * time.Second
)

// retryDelay returns the backoff after an error that follows a number of earlier failures.
// Rejections stay within five an hour, which is what Let's Encrypt allows for one host.
func retryDelay(e *certificate.Error, failures int) time.Duration {
	switch {
	case e.Reason == certificate.RateLimited && e.RetryAfter == 0:
		return exponential(time.Hour, 2, failures, 24*time.Hour)
	case e.Final:
		return exponential(2*time.Minute, 2, failures, maxBackoff)
	}
	return exponential(10*time.Second, 2, failures, time.Hour)
}

// checkTimeout returns how long an order waits for a passing self-check before the CA validates
// it anyway. The check can be wrong, for example behind a NAT gateway without hairpinning, but
// that becomes less likely each time that the CA confirms it.
func checkTimeout(o *certificate.Order, f *certificate.Failure) time.Duration {
	switch {
	case f != nil && f.Confirmed > 0:
		return exponential(15*time.Minute, 4, f.Confirmed-1, 24*time.Hour)
	case len(o.DNSHosts) > 0:
		return 2 * time.Minute // for zone transfers
	}
	return 30 * time.Second
}

// pollInterval returns the pause between self-checks, or between polls of an order: a quarter of the time
// waited so far, within bounds.
func pollInterval(elapsed time.Duration) time.Duration {
	return min(max(elapsed/4, 500*time.Millisecond), time.Minute)
}

// orderPollInterval bounds the Retry-After of an unfinished order, for which ZeroSSL sends a whole day.
func orderPollInterval(elapsed, retryAfter time.Duration) time.Duration {
	longestAccepted := min(max(elapsed/4, 15*time.Second), 10*time.Minute)
	return max(pollInterval(elapsed), min(retryAfter, longestAccepted))
}

// shortenNearExpiry shortens a wait, so that even a certificate for 24 hours gets several more attempts.
// issued may be nil.
func shortenNearExpiry(wait time.Duration, issued *certificate.Issued, now time.Time) time.Duration {
	if issued == nil || !issued.Expires.After(now) {
		return wait
	}
	return min(wait, max(issued.Expires.Sub(now)/4, 15*time.Minute))
}

// renewalInfoInterval returns the pause between requests for renewal information (RFC 9773, section 4.3).
func renewalInfoInterval(retryAfter time.Duration) time.Duration {
	if retryAfter == 0 {
		return 6 * time.Hour
	}
	return min(max(retryAfter, time.Minute), maxRenewalInfoInterval)
}

// exponential returns first * factor^steps, but at most limit.
func exponential(first time.Duration, factor, steps int, limit time.Duration) time.Duration {
	for ; steps > 0 && first < limit; steps-- {
		first *= time.Duration(factor)
	}
	return min(first, limit)
}
