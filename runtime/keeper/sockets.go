package keeper

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// SocketsMax are held at once, at most.
const SocketsMax = 16

// returnTimeout is how long a keeper has to give sockets back, and to hear that the
// agent ends: one that hangs must not hold up either.
const returnTimeout = 2 * time.Second

// Take gets back the sockets that the keeper of a run directory holds, by the names
// that they were held under; it holds them no longer. Where there is no keeper, or
// one that cannot do that, there are none.
func Take(ctx context.Context, runDir string) map[string]*os.File {
	ctx, cancel := context.WithTimeout(ctx, returnTimeout)
	defer cancel()
	conn, err := dial(ctx, runDir)
	if err != nil {
		return nil
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	q, err := json.Marshal(Request{Op: OpTake})
	if err != nil {
		return nil
	}
	if _, err := conn.Write(append(q, '\n')); err != nil {
		return nil
	}
	// The sockets come with the first byte of an answer that is short.
	line, control := make([]byte, 4096), make([]byte, unix.CmsgSpace(4*SocketsMax))
	n, controls, _, _, err := conn.(*net.UnixConn).ReadMsgUnix(line, control)
	fds := Received(control[:controls])
	var a Response
	if err != nil || json.Unmarshal(line[:n], &a) != nil || len(a.Sockets) != len(fds) {
		CloseAll(fds)
		return nil
	}
	all := map[string]*os.File{}
	for i, name := range a.Sockets {
		all[name] = os.NewFile(uintptr(fds[i]), name)
	}
	return all
}

// Received are the descriptors in a message's control part.
func Received(control []byte) (fds []int) {
	messages, err := unix.ParseSocketControlMessage(control)
	if err != nil {
		return nil
	}
	for _, m := range messages {
		if got, err := unix.ParseUnixRights(&m); err == nil {
			fds = append(fds, got...)
		}
	}
	return fds
}

// CloseAll closes file descriptors.
func CloseAll(fds []int) {
	for _, fd := range fds {
		unix.Close(fd)
	}
}

// Hold has the keeper hold a socket that this process listens on while the agent that
// it guards is away: who connects meanwhile waits for the next one, which takes it.
// nil: no longer. With a keeper that cannot do that, and without a guard, clients are
// refused while there is no agent.
func (c *Client) Hold(ctx context.Context, name string, socket syscall.Conn) error {
	fd := -1
	if socket != nil {
		raw, err := socket.SyscallConn()
		if err != nil {
			return fmt.Errorf("hold socket %s: %w", name, err)
		}
		failed := raw.Control(func(own uintptr) { fd, err = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) })
		if err := errors.Join(failed, err); err != nil {
			return fmt.Errorf("hold socket %s: %w", name, err)
		}
	}
	c.mu.Lock()
	if old, ok := c.sockets[name]; ok {
		unix.Close(old)
		delete(c.sockets, name)
	}
	if fd >= 0 {
		c.sockets[name] = fd
	}
	c.mu.Unlock()
	conn, err := dial(ctx, c.cfg.RunDir)
	if err != nil {
		return nil // the next keeper is told
	}
	defer conn.Close()
	return c.holds(ctx, conn)
}

// holds tells a keeper that guards the agent which sockets to hold.
func (c *Client) holds(ctx context.Context, conn net.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	c.mu.Lock()
	defer c.mu.Unlock() // they stay open until they are sent
	if c.agent == nil {
		return nil
	}
	names := slices.Sorted(maps.Keys(c.sockets))
	var rights []byte
	if len(names) > 0 {
		fds := make([]int, len(names))
		for i, name := range names {
			fds[i] = c.sockets[name]
		}
		rights = unix.UnixRights(fds...)
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	q, err := json.Marshal(Request{Op: OpHold, Sockets: names})
	if err != nil {
		return err
	}
	if _, _, err := conn.(*net.UnixConn).WriteMsgUnix(append(q, '\n'), rights, nil); err != nil {
		return fmt.Errorf("%w: %w", errGone, err)
	}
	if _, err = answer(conn); err != nil && !errors.Is(err, errGone) {
		c.cfg.Log.Debug("the keeper holds no sockets", "error", err) // it is older
		return nil
	}
	return err
}

// Return has the agent, this process, which ends in order and was not told to stay
// away, started again at once. False: nobody starts it. That is so when the keeper
// was ended too, as everybody is who runs on a machine that is switched off.
func (c *Client) Return(ctx context.Context) bool {
	c.cancel() // no further keeper, which would not know of that
	<-c.done
	c.mu.Lock()
	lost := c.lost
	c.mu.Unlock()
	if !lost.IsZero() && time.Since(lost) < together {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, returnTimeout)
	defer cancel()
	_, err := once(ctx, c.cfg.RunDir, Request{Op: OpReturn})
	return !errors.Is(err, errGone) // one that does not know the word starts it as one that failed
}

// together is how long after the keeper an agent ends that is ended together with it.
const together = 5 * time.Second
