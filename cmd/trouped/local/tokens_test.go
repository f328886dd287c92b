package local

import (
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
)

func TestATokenFromASkewedServerIsRenewedSoon(t *testing.T) {
	now := time.Now()
	for skew, want := range map[time.Duration]time.Duration{0: time.Hour, -20 * time.Second: time.Hour, 3 * time.Hour: time.Minute, -3 * time.Hour: time.Minute} {
		var r authenticationv1.TokenRequest
		r.Spec.ExpirationSeconds, r.Status.ExpirationTimestamp.Time = new(int64(3600)), now.Add(time.Hour+skew)
		if got := tokenLifetime(&r, now); got != want {
			t.Errorf("with a skew of %s: %s, want %s", skew, got, want)
		}
	}
}
