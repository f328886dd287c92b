package wireguard

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/internal/hugepages"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

const startTimeout = 30 * time.Second

// socketName names the control socket of troupe-wireguard. All agents on a host share its directory,
// which is where the program wg looks.
func socketName(runDir string) string {
	sum := sha256.Sum256([]byte(runDir))
	return fmt.Sprintf("troupe-%x", sum[:4])
}

func socketPath(runDir string) string { return "/var/run/wireguard/" + socketName(runDir) + ".sock" }

// Process describes troupe-wireguard for liveness checks. Its interface disappears when it is killed, and
// the next [Open] starts another process.
func Process(runDir string) hang.Process {
	socket := socketPath(runDir)
	ping := func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
		if err != nil {
			return err
		}
		defer conn.Close()
		cancelClose := context.AfterFunc(ctx, func() { conn.Close() })
		defer cancelClose()
		if _, err := io.WriteString(conn, "get=1\n\n"); err != nil { // reads the configuration
			return err
		}
		_, err = conn.Read(make([]byte, 1))
		return err
	}
	return hang.Process{Name: "troupe-wireguard", Ping: ping, PID: hang.ListenerOf(socket)}
}

// RemoveSocket removes the control socket of troupe-wireguard, which then exits.
func RemoveSocket(runDir string) error {
	if err := os.Remove(socketPath(runDir)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// startUserspace starts troupe-wireguard, and returns once it has created the interface.
func startUserspace(c Config) error {
	program, err := c.Program()
	if err != nil {
		return err
	}
	messages, stderr, err := os.Pipe()
	if err != nil {
		return err
	}
	defer messages.Close()
	cmd := exec.Command(program, "--run-dir", c.RunDir, "--interface", pathset.MeshName, "--socket", socketName(c.RunDir), fmt.Sprint("--port=", c.Port))
	cmd.Dir = "/"
	cmd.Env = hugepages.Disable(nil) // the agent's environment can hold tokens
	cmd.Stderr = stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // the process outlives the agent
	startErr := cmd.Start()
	closeErr := stderr.Close() // now only the process has the pipe's write end
	deadlineErr := messages.SetReadDeadline(time.Now().Add(startTimeout))
	if err := errors.Join(startErr, closeErr, deadlineErr); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }() // the interface disappears with the process
	// The program signals success by closing its stderr without writing to it.
	output, err := io.ReadAll(messages)
	text := strings.TrimSpace(string(output))
	switch {
	case err != nil:
		return fmt.Errorf("start troupe-wireguard: %w", errors.Join(err, cmd.Process.Kill()))
	case strings.Contains(text, syscall.EADDRINUSE.Error()):
		return syscall.EADDRINUSE
	case text != "":
		return fmt.Errorf("the kernel has no WireGuard, and its replacement failed: %s: load the kernel module wireguard, or provide /dev/net/tun", text)
	}
	return nil
}
