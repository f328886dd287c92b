package e2e

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Terminal is a pseudo-terminal of 33 rows and 99 columns with a command running in it.
type Terminal struct {
	t       *testing.T
	command *exec.Cmd
	pty     *os.File
	unread  []byte // output after the last match of Expect
}

// StartTerminal starts the command in a new terminal. The command is killed when the test ends.
func StartTerminal(t *testing.T, c *exec.Cmd) *Terminal {
	t.Helper()
	pty, tty := openPTY(t)
	c.Stdin, c.Stdout, c.Stderr = tty, tty, tty
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Process.Kill(); _ = c.Wait() })
	if err := pty.SetDeadline(time.Now().Add(Timeout)); err != nil {
		t.Fatal(err)
	}
	return &Terminal{t: t, command: c, pty: pty}
}

// Expect reads the command's output up to and including want.
func (s *Terminal) Expect(want string) {
	s.t.Helper()
	for buf := make([]byte, 4096); !bytes.Contains(s.unread, []byte(want)); {
		n, err := s.pty.Read(buf)
		if s.unread = append(s.unread, buf[:n]...); err != nil {
			s.t.Fatalf("no %q on the screen: %v\n%q", want, err, s.unread)
		}
	}
	_, s.unread, _ = bytes.Cut(s.unread, []byte(want))
}

// Type sends keystrokes to the command.
func (s *Terminal) Type(text string) {
	s.t.Helper()
	if _, err := io.WriteString(s.pty, text); err != nil {
		s.t.Fatal(err)
	}
}

// ExpectSuccess waits for the command to exit and fails the test unless its exit code is 0.
func (s *Terminal) ExpectSuccess() {
	s.t.Helper()
	if err := s.command.Wait(); err != nil {
		s.t.Errorf("%s: %v\n%q", s.command, err, s.unread)
	}
}

// openPTY returns the two sides of a pseudo-terminal: pty for the test, tty for the command.
func openPTY(t *testing.T) (pty, tty *os.File) {
	t.Helper()
	pty, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { pty.Close() })
	raw, err := pty.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var number int
	if controlErr := raw.Control(func(fd uintptr) {
		if err = unix.IoctlSetPointerInt(int(fd), unix.TIOCSPTLCK, 0); err == nil {
			number, err = unix.IoctlGetInt(int(fd), unix.TIOCGPTN)
		}
		if err == nil {
			err = unix.IoctlSetWinsize(int(fd), unix.TIOCSWINSZ, &unix.Winsize{Row: 33, Col: 99})
		}
	}); controlErr != nil || err != nil {
		t.Fatal(controlErr, err)
	}
	if tty, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { tty.Close() })
	return pty, tty
}
