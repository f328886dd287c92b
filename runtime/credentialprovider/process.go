package credentialprovider

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	configv1 "k8s.io/kubelet/config/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Each credential provider plugin is run by a helper: a child process of the agent that isolates kubelet's
// plugin library. This file has their protocol and the agent's side of it.

// Command is the only argument with which the agent's program runs as a helper. Its standard
// input is a socket that carries JSON: a [Setup], then repository names, each with a [Response].
const Command = "image-credential-provider"

// Setup is the first message to a helper.
type Setup struct {
	Provider configv1.CredentialProvider
	BinDir   string
}

// Response is a helper's result for one repository.
type Response struct {
	Auths []container.Auth
	Error string // the library's message, which can contain secrets
	Fatal bool   // the helper must be replaced
}

// TooMuchOutput is the error of a plugin that a helper has given up on.
const TooMuchOutput = "printed too much output"

// process is a running helper. It leads a process group, which includes the plugin and its children.
type process struct {
	cmd   *exec.Cmd
	conn  net.Conn
	setup *Setup // nil once it is sent
}

func startHelper(setup Setup) (*process, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "helper"), os.NewFile(uintptr(pair[1]), "agent")
	defer ours.Close()
	defer theirs.Close()
	conn, err := net.FileConn(ours)
	if err != nil {
		return nil, err
	}
	cmd := exec.Command("/proc/self/exe", Command) // this version, whatever was installed since
	cmd.Args[0] = "troupe-credentials"             // the name that ps shows
	cmd.Stdin = theirs
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return &process{cmd: cmd, conn: conn, setup: &setup}, nil
}

// call sends one request. After an error, the process must be stopped.
func (p *process) call(ctx context.Context, repository string) (r Response, err error) {
	stopInterrupt := context.AfterFunc(ctx, func() { _ = p.conn.SetDeadline(time.Unix(1, 0)) }) // a past deadline interrupts I/O
	requests := json.NewEncoder(p.conn)
	if p.setup != nil {
		err = requests.Encode(p.setup)
		p.setup = nil
	}
	if err == nil {
		err = requests.Encode(repository)
	}
	if err == nil {
		err = json.NewDecoder(p.conn).Decode(&r)
	}
	if !stopInterrupt() { // ctx has ended, so the connection's deadline has passed
		return Response{}, ctx.Err()
	}
	return r, err
}

// hasExited does not reap the process, so that its group ID stays valid for stop.
func (p *process) hasExited() bool {
	var info unix.Siginfo
	err := unix.Waitid(unix.P_PID, p.cmd.Process.Pid, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
	return err != nil || info.Signo != 0 // Signo stays 0 while the process runs
}

func (p *process) stop() {
	_ = unix.Kill(-p.cmd.Process.Pid, unix.SIGKILL)
	_ = p.cmd.Wait() // reports the signal
	_ = p.conn.Close()
}
