package servicemanager

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/runtime/keeper"
)

func TestOnlyADeadAgentsSocketIsTaken(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	first, err := sockets(nil).listenAPI(socket)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := sockets(nil).listenAPI(socket); err == nil || !strings.Contains(err.Error(), "--socket") {
		t.Errorf("while another listens: %v", err)
	}
	if c, err := net.Dial("unix", socket); err != nil {
		t.Errorf("the other's clients: %v", err)
	} else {
		c.Close()
	}
	first.Close() // its file stays, as after SIGKILL
	next, err := sockets(nil).listenAPI(socket)
	if err != nil {
		t.Fatalf("after a killed one: %v", err)
	}
	next.Close()
}

func TestTheSocketsOfAnAgentThatRunsAreNotTaken(t *testing.T) {
	const name = "/proc/self/comm" // the process name identifies an agent
	was, err := os.ReadFile(name)
	if err == nil {
		err = os.WriteFile(name, []byte("trouped"), 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer os.WriteFile(name, was, 0)
	d := agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}
	forget, err := d.WritePID()
	if err != nil {
		t.Fatal(err)
	}
	defer forget()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: keeper.Socket(d.Run), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if held, err := keeperSockets(t.Context(), d); err != nil || held != nil {
		t.Errorf("keeperSockets = %v, %v; want nil, nil", held, err)
	}
	raw, err := l.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var asked error
	if err := raw.Control(func(fd uintptr) { _, _, asked = unix.Accept(int(fd)) }); err != nil {
		t.Fatal(err)
	}
	if !errors.Is(asked, unix.EAGAIN) {
		t.Errorf("its keeper was asked: %v", asked)
	}
}
