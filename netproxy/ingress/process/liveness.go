package process

import (
	"context"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/netproxy/ingress/control"
)

// Processes lists the node's proxies for liveness checks. It includes those that are retired, and those of an
// earlier agent that could not be adopted.
func (p *Proxy) Processes() (all []hang.Process) {
	entries, _ := os.ReadDir(p.socketDir()) // it does not exist before the first proxy
	for _, e := range entries {
		path := filepath.Join(p.socketDir(), e.Name())
		ping := func(ctx context.Context) error { return p.ping(ctx, path) }
		all = append(all, hang.Process{Name: "troupe-ingress", Ping: ping, PID: hang.ListenerOf(path)})
	}
	return all
}

// ping prefers the current session. There the request queues behind an update that hangs, and reaches a proxy
// that has no file descriptor left for another connection.
func (p *Proxy) ping(ctx context.Context, path string) (err error) {
	s := p.current.Load()
	if s == nil || s.path != path {
		if s, err = openSession(ctx, path); err != nil {
			return err
		}
		defer s.close()
	}
	response, err := s.call(ctx, control.Message{Op: control.OpPing}, nil)
	if response.Error != "" { // from an older release
		return nil
	}
	return err
}
