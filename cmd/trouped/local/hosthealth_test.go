package local

import (
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

func TestTheServiceStatusFollowsTheHeartbeats(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "n")
	systemd, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	expect := func(want string) {
		t.Helper()
		text := make([]byte, 1024)
		_ = systemd.SetDeadline(time.Now().Add(time.Minute))
		if n, _, err := systemd.ReadFrom(text); err != nil || !strings.HasPrefix(string(text[:n]), want) {
			t.Fatalf("systemd got %q, %v, want %q", text[:n], err, want)
		}
	}
	p := &process{settings: &Settings{}, service: &Systemd{at: socket}, cluster: &cluster{}, agent: agent.New(agent.Config{Leader: func() string { return "" }})}
	p.settings.Name = "a"
	if err := p.notifyReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	expect("READY=1\nSTATUS=Node a is not ready: no leader responds")
	p.agent.Heartbeats.Responded()
	expect("STATUS=Node a is running")
	p.agent.Heartbeats.SetFault(liveness.Fault{Reason: liveness.DataDirectoryFailed})
	expect("STATUS=Node a is not ready: the node's data directory has failed")
}
