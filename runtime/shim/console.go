package shim

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// consoleSocket receives the master side of a terminal from runc.
type consoleSocket struct {
	dir      *os.File
	listener int
	path     string
}

func newConsoleSocket(dir string) (*consoleSocket, error) {
	d, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	// The directory's own path is too long for a socket.
	s := &consoleSocket{dir: d, path: fmt.Sprintf("/proc/%d/fd/%d/console", os.Getpid(), d.Fd())}
	if s.listener, err = listen(s.path); err == nil {
		err = unix.SetNonblock(s.listener, true)
	}
	if err != nil {
		s.close()
		return nil, fmt.Errorf("create the console socket: %w", err)
	}
	return s, nil
}

func (s *consoleSocket) close() {
	_ = unix.Close(s.listener)
	s.dir.Close()
}

// receive returns the terminal. Call it after runc has exited, when the message is already queued.
func (s *consoleSocket) receive() (*os.File, error) {
	conn, _, err := unix.Accept4(s.listener, unix.SOCK_CLOEXEC)
	if err != nil {
		return nil, err
	}
	defer unix.Close(conn)
	name := make([]byte, 256)                  // for the terminal's name, which is not used
	control := make([]byte, unix.CmsgSpace(4)) // for one 32-bit file descriptor
	_, n, _, _, err := unix.Recvmsg(conn, name, control, unix.MSG_CMSG_CLOEXEC)
	if err != nil {
		return nil, err
	}
	messages, err := unix.ParseSocketControlMessage(control[:n])
	if err != nil || len(messages) == 0 {
		return nil, errors.Join(errors.New("runc sent no console file descriptor"), err)
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil {
		return nil, err
	}
	return pollable(fds[0], "terminal"), nil
}

func resize(console *os.File, width, height uint32) error {
	raw, err := console.SyscallConn()
	if err != nil {
		return err
	}
	controlErr := raw.Control(func(fd uintptr) {
		err = unix.IoctlSetWinsize(int(fd), unix.TIOCSWINSZ, &unix.Winsize{Col: uint16(width), Row: uint16(height)})
	})
	return errors.Join(controlErr, err)
}
