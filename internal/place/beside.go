//go:build linux

package place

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

// beside is the file beside an agent's socket that says whose that is, also while
// the agent is down.
func beside(socket string) (string, error) {
	path, err := resolve(socket)
	return path + ".json", err
}

// Tell says beside a socket that it is of the agent with these directories.
func (d Dirs) Tell(socket string) error {
	path, err := beside(socket)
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
	return replace(path, append(b, '\n'))
}

// Forget takes away what stands at a socket, and beside it, of an agent that is
// no more.
func (d Dirs) Forget(socket string) error {
	own, known, err := At(socket)
	if err != nil || !known || own != d {
		return err
	}
	path, err := beside(socket)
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

// At are the directories of the agent that has a socket, or had it last; false:
// nothing is said there.
func At(socket string) (d Dirs, known bool, err error) {
	path, err := beside(socket)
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
	// It leads to what is removed: nobody else's word counts.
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

// Same tells whether two paths lead to the same place.
func Same(a, b string) bool {
	a, errA := resolve(a)
	b, errB := resolve(b)
	return errA == nil && errB == nil && a == b
}

// Listener is the process that opened a socket; 0: nobody listens there.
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
		if who, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			pid = int(who.Pid)
		}
	}); err != nil {
		return 0
	}
	return pid
}

// ErrElsewhere is a socket of which nothing says that it is of the agent with the
// directories that were found.
var ErrElsewhere = errors.New("specify the agent with --data-dir and --run-dir")

// Find is where the agent lives that somebody speaks of by some of its
// directories, by its socket, by both or by nothing: what is not said is empty. The
// agent has left word itself. What is said of two agents is an error, and
// ErrElsewhere, with the likeliest, if it may be.
func Find(said Dirs, socket string) (d Dirs, at string, err error) {
	ask := socket
	if ask == "" && said.Run != "" {
		ask = said.Socket()
	}
	if ask != "" {
		home, known, err := At(ask)
		if err != nil {
			return d, "", err
		}
		if known {
			for flag, dir := range map[string][2]string{"--data-dir": {said.Data, home.Data}, "--run-dir": {said.Run, home.Run}} {
				if dir[0] != "" && !Same(dir[0], dir[1]) {
					return d, "", fmt.Errorf("the agent at %s has %s %s, not %s: the directories and the socket must belong to the same agent", ask, flag, dir[1], dir[0])
				}
			}
			return home, ask, nil
		}
	}
	d = Dirs{Data: cmp.Or(said.Data, DataDir), Run: said.Run}
	last, known, err := d.Read()
	if err != nil {
		return d, "", err
	}
	d.Run = cmp.Or(d.Run, last.RunDir, RunDir)
	if d, err = d.Resolve(); err != nil {
		return d, "", err
	}
	own := cmp.Or(last.Socket, d.Socket())
	if socket == "" || Same(socket, own) {
		return d, cmp.Or(socket, own), nil
	}
	// Agents of a version that leaves no word are known by their process.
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
		err = fmt.Errorf("the agent with the data directory %s listens at %s, not at %s: %w", d.Data, own, socket, ErrElsewhere)
	case said.Data == "":
		err = fmt.Errorf("cannot determine whether the socket %s belongs to the agent with the data directory %s: %w", socket, d.Data, ErrElsewhere)
	}
	return d, socket, err
}
