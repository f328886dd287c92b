package external

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"os/exec"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/internal/hang"
)

const maxRestartDelay = time.Minute // for a mounter that keeps exiting

// ensureMounter returns the client of the mounter, the helper process that mounts CSI, NFS and iSCSI volumes. On first
// use, it takes ownership of the kubelet directory, which fails if a kubelet or another agent uses it. It then starts
// the mounter, and serves the Kubernetes API to it on a unix socket.
func (v *Volumes) ensureMounter() (*rpc.Client, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.mounter != nil {
		return v.mounter, nil
	}
	c := v.config
	if err := errors.Join(acquireDir(c.Dir, c.DataDir), os.MkdirAll(c.RunDir, 0o700), os.RemoveAll(c.Settings.API())); err != nil {
		return nil, err
	}
	l, err := new(net.ListenConfig).Listen(v.lifetime, "unix", c.Settings.API())
	if err != nil {
		return nil, err
	}
	wait, err := v.start()
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	server := &http.Server{Handler: c.API, ReadHeaderTimeout: time.Minute}
	context.AfterFunc(v.lifetime, func() { _ = server.Close() })
	go func() { _ = server.Serve(l) }() // until it is closed
	go v.supervise(wait)
	return v.mounter, nil
}

// supervise restarts the mounter with backoff whenever it exits. wait blocks until the current process exits.
func (v *Volumes) supervise(wait func() error) {
	var pause time.Duration
	for {
		began := time.Now()
		exitErr := wait()
		pause = backoff.Next(pause, time.Second, maxRestartDelay)
		if time.Since(began) > maxRestartDelay { // a long run resets the backoff
			pause = time.Second
		}
		select {
		case <-v.lifetime.Done():
			return
		case <-time.After(pause):
		}
		v.config.Log.Warn("the mounter exited; restarting it", "error", exitErr)
		v.mu.Lock()
		next, err := v.start()
		v.mu.Unlock()
		wait = next
		if err != nil { // treat a failed start as an immediate exit
			wait = func() error { return err }
		}
	}
}

// start starts a mounter. wait forwards its log until it exits.
func (v *Volumes) start() (wait func() error, err error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "mounter"), os.NewFile(uintptr(pair[1]), "agent")
	defer theirs.Close()
	settings, _ := json.Marshal(v.config.Settings)                                    // strings always encode
	c := exec.CommandContext(v.lifetime, "/proc/self/exe", Command, string(settings)) // this version, whatever was installed since
	c.Args[0] = "troupe-mounter"                                                      // the name that ps shows
	c.Stdin = theirs
	stderr, err := c.StderrPipe()
	if err := errors.Join(err, c.Start()); err != nil {
		return nil, fmt.Errorf("start the mounter: %w", errors.Join(err, ours.Close()))
	}
	v.mounter = jsonrpc.NewClient(ours)
	running, stopWatching := context.WithCancel(v.lifetime)
	if monitor := v.config.Monitor; monitor != nil {
		go monitor.Watch(running, hang.Only(mounterProcess(v.mounter, c.Process)))
	}
	return func() error {
		defer stopWatching()
		v.forwardLog(stderr)
		return errors.Join(c.Wait(), ours.Close())
	}, nil
}

// mounterProcess describes a mounter for liveness checks. It serves calls concurrently, so a slow mount or
// file system check does not delay a ping.
func mounterProcess(client *rpc.Client, process *os.Process) hang.Process {
	return hang.Process{
		Name: "troupe-mounter",
		Ping: func(context.Context) error { return client.Call(Service+".Ping", true, new(bool)) }, // ends with the process
		PID: func() int {
			if process.Signal(unix.Signal(0)) != nil {
				return 0
			}
			return process.Pid
		},
	}
}

func (v *Volumes) forwardLog(stderr io.Reader) {
	for lines := bufio.NewReader(stderr); ; {
		line, err := lines.ReadString('\n')
		if err != nil {
			return
		}
		level := slog.LevelWarn
		// At startup the mounter complains about the volumes that the agent publishes next to its own.
		aboutPublishedVolume := strings.Contains(line, "UnmountVolume") && strings.Contains(line, "no volume plugin matched name")
		isKlogInfo := line[0] == 'I'
		if isKlogInfo || aboutPublishedVolume {
			level = slog.LevelDebug
		}
		v.config.Log.Log(v.lifetime, level, "mounter", "said", strings.TrimSpace(line))
	}
}
