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

// This file is the agent's side of keeping its listening sockets open across a restart. The agent gives duplicates
// to the keeper, a separate process that outlives it (Hold). While no agent runs, clients wait in the listen backlog
// instead of being refused. The next agent fetches the sockets (Take). All this is optional, so most errors are
// ignored: an agent that gets no sockets opens new ones.

// SocketsMax is the maximum number of listening sockets that the keeper holds open while the agent restarts. They
// are passed over its unix socket as SCM_RIGHTS messages.
const SocketsMax = 16

// returnTimeout limits Take and Return, so that a hung keeper does not block the agent's startup or exit.
const returnTimeout = 2 * time.Second

// Take takes over the sockets that the keeper holds, by name. It returns none if there is no keeper or it does
// not support OpTake.
func Take(ctx context.Context, runDir string) map[string]*os.File {
	ctx, cancel := context.WithTimeout(ctx, returnTimeout)
	defer cancel()
	conn, err := dial(ctx, runDir)
	if err != nil {
		return nil
	}
	defer conn.Close()
	cancelClose := context.AfterFunc(ctx, func() { conn.Close() })
	defer cancelClose()
	request, err := json.Marshal(Request{Op: OpTake})
	if err != nil {
		return nil
	}
	if _, err := conn.Write(append(request, '\n')); err != nil {
		return nil
	}
	// The descriptors arrive with the first byte, and the response fits in one read.
	line := make([]byte, 4096)
	control := make([]byte, unix.CmsgSpace(4*SocketsMax)) // 4 bytes per descriptor
	n, controlLen, _, _, err := conn.(*net.UnixConn).ReadMsgUnix(line, control)
	fds := Received(control[:controlLen])
	var response Response
	if err != nil || json.Unmarshal(line[:n], &response) != nil || len(response.Sockets) != len(fds) {
		CloseAll(fds)
		return nil
	}
	all := map[string]*os.File{}
	for i, name := range response.Sockets {
		all[name] = os.NewFile(uintptr(fds[i]), name)
	}
	return all
}

// Received returns the descriptors in a socket control message.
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

// Hold makes the keeper hold a listening socket, so that clients wait during an agent restart until the next
// agent calls Take. A nil socket releases the name. The keeper gets the sockets only once [Client.Guard] has
// registered this agent for restarts. Without that, or with an older keeper, clients are refused while the agent is
// down.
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
		return nil // the next keeper gets the sockets when it starts
	}
	defer conn.Close()
	return c.sendSockets(ctx, conn)
}

// sendSockets sends the whole set of sockets to the keeper. It does nothing until [Client.Guard] has set c.agent,
// because clients would otherwise wait for an agent that the keeper does not restart.
func (c *Client) sendSockets(ctx context.Context, conn net.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	c.mu.Lock()
	defer c.mu.Unlock() // keeps the descriptors open until they are sent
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
	cancelClose := context.AfterFunc(ctx, func() { conn.Close() })
	defer cancelClose()
	q, err := json.Marshal(Request{Op: OpHold, Sockets: names})
	if err != nil {
		return err
	}
	if _, _, err := conn.(*net.UnixConn).WriteMsgUnix(append(q, '\n'), rights, nil); err != nil {
		return fmt.Errorf("%w: %w", errUnreachable, err)
	}
	if _, err = readResponse(conn); err != nil && !errors.Is(err, errUnreachable) {
		c.cfg.Log.Debug("the keeper holds no sockets", "error", err) // an older keeper
		return nil
	}
	return err
}

// Return tells the keeper that this agent is about to exit and wants to come back, so that the keeper restarts it
// immediately. It returns false if no restart will happen because the keeper was stopped too, as during a host
// shutdown.
func (c *Client) Return(ctx context.Context) bool {
	c.cancel() // start no new keeper, which would miss the request
	<-c.done
	c.mu.Lock()
	lost := c.lastKeeperExit
	c.mu.Unlock()
	// This client replaces a keeper that exits, so one may respond even during a shutdown. The recent exit shows it.
	if !lost.IsZero() && time.Since(lost) < shutdownWindow {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, returnTimeout)
	defer cancel()
	_, err := requestOnce(ctx, c.cfg.RunDir, Request{Op: OpReturn})
	return !errors.Is(err, errUnreachable) // a keeper without OpReturn restarts the agent as after a crash
}

// shutdownWindow is how soon after the keeper's exit the agent's exit counts as part of the same shutdown.
const shutdownWindow = 5 * time.Second
