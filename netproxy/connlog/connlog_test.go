package connlog

import (
	"testing"
	"time"
)

// A Destination counts a pod's TCP connection attempts to one address, and their responses. The difference counts as
// unanswered only if the last attempt is over a second later than the last response. One or two missing responses are
// ignored while the last attempt is less than a second old.
func TestUnanswered(t *testing.T) {
	now := time.Now()
	// ago returns count packets, of which the last was that many seconds ago.
	ago := func(count int64, seconds time.Duration) Events { return Events{count, now.Add(-seconds * time.Second)} }
	for name, c := range map[string]struct {
		Destination
		want int64
	}{
		"one attempt minutes ago":         {Destination{Attempted: ago(1, 300)}, 1},
		"an attempt in flight":            {Destination{Attempted: ago(8, 0), Accepted: ago(7, 10)}, 0},
		"constant attempts after success": {Destination{Attempted: ago(90, 0), Accepted: ago(7, 10)}, 83},
		"a success after lost attempts":   {Destination{Attempted: ago(9, 5), Accepted: ago(1, 5)}, 0},
		"a refusal after lost attempts":   {Destination{Attempted: ago(9, 5), Refused: ago(1, 5)}, 0},
	} {
		if got := c.Unanswered(now).Count; got != c.want {
			t.Errorf("%s: %d attempts are unanswered, want %d", name, got, c.want)
		}
	}
}
