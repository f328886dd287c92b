//go:build integration

package proxydiff

import (
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"text/template"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/ingress/server"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// startProxy starts a proxy that sends every request to backend, and returns the proxy's address.
type startProxy func(t *testing.T, x exchange, backend netip.AddrPort) string

// startTroupe runs Troupe's ingress proxy in this process, with one rule for all hosts and paths. The proxy treats the
// socket as port 80. Its timeouts exceed the test's, so that they cannot end an exchange.
func startTroupe(t *testing.T, _ exchange, backend netip.AddrPort) string {
	socket := listen(t)
	s := server.New(server.Config{
		Log: slog.New(slog.NewTextHandler(t.Output(), nil)), AccessLog: io.Discard,
		Limits: server.Limits{Header: 2 * timeout, Idle: 2 * timeout, Stall: 2 * timeout},
	})
	t.Cleanup(func() {
		s.Retire()
		s.Wait()
	})
	must.Succeed(t, s.Apply(&table.Update{
		Listeners: []table.Listener{{Port: 80, Scopes: []string{""}}},
		Hosts:     []table.Host{{Rules: []table.Rule{{Backends: []table.BackendRef{{Name: "web", Weight: 1}}}}}},
		Backends:  map[string]*table.Backend{"web": {Endpoints: []table.Endpoint{{Address: backend}}}},
	}, map[uint16]*net.TCPListener{80: socket}))
	return socket.Addr().String()
}

// startNginx runs the reference proxy, with the options of the test case x.
func startNginx(t *testing.T, x exchange, backend netip.AddrPort) string {
	socket, dir := listen(t), t.TempDir()
	defer socket.Close()
	source, err := template.ParseFiles("testdata/nginx.conf")
	must.Succeed(t, err)
	var config strings.Builder
	must.Succeed(t, source.Execute(&config, map[string]any{"Listen": socket.Addr(), "Backend": backend, "HTTP2": x.http2, "Unbuffered": x.unbuffered}))
	must.Succeed(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(config.String()), 0o600))
	file, err := socket.File()
	must.Succeed(t, err)
	defer file.Close()

	cmd := exec.CommandContext(t.Context(), repo.Path("bin/nginx/usr/sbin/nginx"), "-p", dir, "-c", "nginx.conf")
	// nginx inherits the socket, so clients can connect before it has started.
	cmd.Env, cmd.ExtraFiles, cmd.Stderr = []string{"NGINX=3;"}, []*os.File{file}, t.Output()
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // also stops the worker
	if err := cmd.Start(); err != nil {
		t.Fatalf(`%v: run "make nginx"`, err)
	}
	t.Cleanup(func() {
		if err := cmd.Wait(); !cmd.ProcessState.Success() {
			t.Errorf("nginx failed: %v", err)
		}
	})
	return socket.Addr().String()
}

func listen(t *testing.T) *net.TCPListener {
	socket, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must.Succeed(t, err)
	return socket
}
