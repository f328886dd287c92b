package doctor

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/dns/server"
	"github.com/troupe-sh/troupe/dns/zone"
)

func links(t *testing.T) int {
	t.Helper()
	all, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	return len(all)
}

func TestDetectsAListeningSocket(t *testing.T) {
	m, dir := Machine{}, t.TempDir()
	path := filepath.Join(dir, "s")
	if err := m.Listens(t.Context(), path); !errors.Is(err, ErrNotFound) {
		t.Errorf("nothing there: %v", err)
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Listens(t.Context(), path); err != nil {
		t.Errorf("somebody listens: %v", err)
	}
	l.SetUnlinkOnClose(false)
	l.Close()
	if err := m.Listens(t.Context(), path); !errors.Is(err, ErrNotFound) {
		t.Errorf("one that was killed listened: %v", err)
	}
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := m.Listens(t.Context(), file); !errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, ErrNotFound) {
		t.Errorf("a plain file: %v", err)
	}
	if _, err := m.Containerd(t.Context(), path); !errors.Is(err, ErrNotFound) {
		t.Errorf("containerd: %v", err)
	}
}

func TestDetectsADNSServer(t *testing.T) {
	held, err := net.ListenPacket("udp4", "127.0.0.77:0")
	if err != nil {
		t.Fatal(err)
	}
	at := held.LocalAddr().(*net.UDPAddr).AddrPort()
	if err := (Machine{}).Free(t.Context(), at); !errors.Is(err, ErrTaken) {
		t.Errorf("a port that is held: %v", err)
	}
	held.Close()
	if err := (Machine{}).Free(t.Context(), at); err != nil {
		t.Errorf("one that is free: %v", err)
	}
	s := server.New(server.Config{Addr: at, Upstreams: func() []string { return nil }, Log: slog.New(slog.DiscardHandler)})
	s.Publish(zone.New(zone.Options{Domain: "c.test", Server: at.Addr()}))
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { defer close(ended); s.Run(ctx) }()
	defer func() { cancel(); <-ended }()
	for end := time.Now().Add(time.Minute); ; { // until it listens
		if err = (Machine{}).Names(t.Context(), at, "c.test"); err == nil || time.Now().After(end) {
			break
		}
	}
	if err != nil {
		t.Errorf("the cluster's: %v", err)
	}
	if err := (Machine{}).Names(t.Context(), at, "pod.c.test"); !errors.Is(err, ErrNotFound) {
		t.Errorf("another's: %v", err)
	}
}
