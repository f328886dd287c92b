package raftlog

import (
	"log/slog"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// With a shorter lease, a stalled leader steps down although no follower would have started an election.
func TestLeaderLeaseIsAsLongAsTheHeartbeatTimeout(t *testing.T) {
	t.Parallel()
	for _, heartbeat := range []time.Duration{100 * time.Millisecond, 500 * time.Millisecond, 5 * time.Second} {
		j := &Journal{id: "a", options: Options{Heartbeat: heartbeat}, log: slog.New(slog.DiscardHandler)}
		c := j.raftConfig()
		if err := raft.ValidateConfig(c); err != nil {
			t.Errorf("heartbeat %s: %v", heartbeat, err)
		}
		if c.LeaderLeaseTimeout != heartbeat || c.HeartbeatTimeout != heartbeat {
			t.Errorf("the lease is %s and the heartbeat timeout %s, want %s", c.LeaderLeaseTimeout, c.HeartbeatTimeout, heartbeat)
		}
	}
}
