//go:build linux

package agentdirs

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// An agent writes an owner file, SOCKET.json, that names its directories. Commands such as "troupe down"
// use it to find the directories from the socket.

// Tell records d in the owner file of socket.
func (d Dirs) Tell(socket string) error {
	path, err := OwnerFile(socket)
	if err != nil {
		return err
	}
	b, err := json.Marshal(d)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return writeDurably(path, append(b, '\n'))
}

// Forget deletes a stopped agent's socket and its owner file, if they belong to d.
func (d Dirs) Forget(socket string) error {
	owner, found, err := At(socket)
	if err != nil || !found || owner != d {
		return err
	}
	path, err := OwnerFile(socket)
	if err != nil {
		return err
	}
	for _, file := range []string{socket, path} {
		if err := os.Remove(file); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// At returns the directories of the socket's current or last agent, if an owner file exists.
func At(socket string) (d Dirs, known bool, err error) {
	path, err := OwnerFile(socket)
	if err != nil {
		return d, false, err
	}
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW, 0)
	if errors.Is(err, os.ErrNotExist) {
		return d, false, nil
	}
	if err != nil {
		return d, false, err
	}
	defer f.Close()
	// Callers delete these directories, so trust only a file of root or of the current user.
	info, err := f.Stat()
	if err != nil {
		return d, false, err
	}
	if owner := info.Sys().(*syscall.Stat_t).Uid; owner != 0 && int(owner) != os.Geteuid() {
		return d, false, fmt.Errorf("%s is owned by user %d, so no agent wrote it: delete it", path, owner)
	}
	if err := json.NewDecoder(f).Decode(&d); err != nil {
		return d, false, fmt.Errorf("%s: %w", path, err)
	}
	if d, err = d.Resolve(); err != nil {
		return d, false, fmt.Errorf("%s: %w", path, err)
	}
	return d, true, nil
}

// Same reports whether two paths are equal after resolving symbolic links.
func Same(a, b string) bool {
	a, errA := resolve(a)
	b, errB := resolve(b)
	return errA == nil && errB == nil && a == b
}

// Listener returns the ID of the process that listens on socket, or 0 if there is none.
func Listener(socket string) int {
	c, err := net.Dial("unix", socket)
	if err != nil {
		return 0
	}
	defer c.Close()
	raw, err := c.(*net.UnixConn).SyscallConn()
	if err != nil {
		return 0
	}
	pid := 0
	if err := raw.Control(func(fd uintptr) {
		if peer, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			pid = int(peer.Pid)
		}
	}); err != nil {
		return 0
	}
	return pid
}

// ErrElsewhere means that a socket is not known to belong to the directories that [Find] returns.
var ErrElsewhere = errors.New("specify the agent with --data-dir and --run-dir")

// Find completes an agent's directories and socket from the files that the agent wrote. Any
// argument may be empty. Find fails if the arguments belong to different agents. If it cannot
// confirm that the socket belongs to the directories, it returns the likeliest agent and [ErrElsewhere].
func Find(given Dirs, socket string) (d Dirs, socketPath string, err error) {
	lookup := socket
	if lookup == "" && given.Run != "" {
		lookup = given.Socket()
	}
	if lookup != "" {
		owner, known, err := At(lookup)
		if err != nil {
			return d, "", err
		}
		if known {
			dirs := map[string]struct{ given, actual string }{
				"--data-dir": {given.Data, owner.Data},
				"--run-dir":  {given.Run, owner.Run},
			}
			for flag, dir := range dirs {
				if dir.given != "" && !Same(dir.given, dir.actual) {
					return d, "", fmt.Errorf("the agent at %s has %s %s, not %s: the directories and the socket must belong to the same agent", lookup, flag, dir.actual, dir.given)
				}
			}
			return owner, lookup, nil
		}
	}
	d = Dirs{Data: cmp.Or(given.Data, DataDir), Run: given.Run}
	last, known, err := d.Read()
	if err != nil {
		return d, "", err
	}
	d.Run = cmp.Or(d.Run, last.RunDir, RunDir)
	if d, err = d.Resolve(); err != nil {
		return d, "", err
	}
	recorded := cmp.Or(last.Socket, d.Socket())
	if socket == "" || Same(socket, recorded) {
		return d, cmp.Or(socket, recorded), nil
	}
	// Without an owner file, identify the agent by the listening process.
	running, err := d.PID()
	if err != nil {
		return d, "", err
	}
	listener := Listener(socket)
	switch {
	case listener != 0 && listener == running:
		return d, socket, nil
	case listener != 0:
		err = fmt.Errorf("process %d listens at %s, but is not the agent with the data directory %s: %w", listener, socket, d.Data, ErrElsewhere)
	case known && last.Socket != "":
		err = fmt.Errorf("the agent with the data directory %s listens at %s, not at %s: %w", d.Data, recorded, socket, ErrElsewhere)
	case given.Data == "":
		err = fmt.Errorf("cannot determine whether the socket %s belongs to the agent with the data directory %s: %w", socket, d.Data, ErrElsewhere)
	}
	return d, socket, err
}
