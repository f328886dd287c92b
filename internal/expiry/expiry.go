// Package expiry decides when the expiry of a client's certificate or token is announced.
package expiry

import "time"

const (
	day = 24 * time.Hour

	// ShortLived is the lifetime up to which a credential is meant to expire, and is not announced.
	ShortLived = 28 * day

	notice = 30 * day // how long before and after an expiry it is announced
)

// IsNear reports whether a credential is long-lived, and its expiry is close enough, before or after now, to be announced.
func IsNear(issued, expires, now time.Time) bool {
	lifetime := expires.Sub(issued)
	if lifetime <= ShortLived {
		return false
	}
	left := expires.Sub(now)
	return -notice < left && left < min(notice, lifetime/3)
}
