package raftlog

import (
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"
)

type loopbackStream struct{ net.Listener }

func (loopbackStream) Dial(address string, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", address, timeout)
}

// A claim distinguishes copies of one server, such as a cloned disk and its original. Once a newer claim supersedes
// it, the old copy must not vote. Votes travel in both directions, so both ends check the other's claim.
func TestASupersededClaimIsRejectedInBothDirections(t *testing.T) {
	t.Parallel()
	errSuperseded := errors.New("superseded")
	var superseded atomic.Bool
	admit := func(p Peer) error {
		if p.Claim == "old" && superseded.Load() {
			return errSuperseded
		}
		return nil
	}
	start := func(claim string) *streamLayer {
		socket, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		l := (&streamLayer{
			stream: loopbackStream{socket}, address: socket.Addr().String(), claim: claim, log: slog.New(slog.DiscardHandler), admit: admit,
			self:        func() handshake { return handshake{} },
			check:       func(from handshake) error { return admit(from.peer()) },
			localStatus: func(uint64) response { return response{} },
		}).init()
		l.running.Go(l.listen)
		t.Cleanup(func() { l.Close() })
		return l
	}
	// The first argument of ping is the expected server ID. These two servers have none.
	server, old := start("other"), start("old")
	open, _, err := server.connect(old.address, handshake{Purpose: purposeStatus}, dialTimeout)
	if err := errors.Join(err, old.ping("", server.address)); err != nil {
		t.Fatal(err)
	}
	superseded.Store(true)
	if _, err := open.Read(make([]byte, 1)); !errors.Is(err, errSuperseded) {
		t.Errorf("a read on an open connection: %v, want the claim rejected", err)
	}
	if err := server.ping("", old.address); !errors.Is(err, errSuperseded) {
		t.Errorf("a connection to the copy: %v, want the claim rejected", err)
	}
	if old.ping("", server.address) == nil {
		t.Error("a connection from the copy was accepted")
	}
}
