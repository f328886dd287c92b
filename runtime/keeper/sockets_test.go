package keeper_test

import (
	"bufio"
	"encoding/json"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/keeper"
)

// The keeper, which restarts the agent, holds copies of its listening sockets, so that clients wait instead of being
// refused. startGuarded (guard_test.go) runs such an agent. The file "broken" makes it fail at startup, and "old"
// makes it act as a version without socket handover. The agent sends its PID to each client of the socket "api", and
// appends a byte to "starts" at each start. awaitNewAgent waits for a PID other than its argument.

// servingPID connects once, waits for the response and returns the PID of the agent that sent it.
func (g guarded) servingPID() int {
	g.t.Helper()
	c, err := net.Dial("unix", filepath.Join(g.dir, "api"))
	if err != nil {
		g.t.Fatalf("a client is refused: %v", err)
	}
	defer c.Close()
	response, err := io.ReadAll(c)
	if err != nil {
		g.t.Fatal(err)
	}
	pid, err := strconv.Atoi(string(response))
	if err != nil {
		g.t.Fatalf("a client got %q, want a PID", response)
	}
	return pid
}

// waitExit waits until a process has exited.
func (g guarded) waitExit(pid int) {
	g.t.Helper()
	g.until("the process has exited", func() bool {
		b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cmdline")
		return err != nil || len(b) == 0
	})
}

// The first crash has no backoff, and after SIGTERM this agent requests an immediate restart, so every delay is 0 s.
func TestClientsWaitDuringAnAgentRestart(t *testing.T) {
	g := startGuarded(t)
	pid := g.awaitNewAgent(0)
	for _, signal := range []unix.Signal{unix.SIGKILL, unix.SIGTERM, unix.SIGTERM, unix.SIGTERM} {
		logOffset := len(g.read("keeper.log"))
		if err := unix.Kill(pid, signal); err != nil {
			t.Fatal(err)
		}
		g.waitExit(pid)
		next := g.servingPID()
		if next == pid {
			t.Fatalf("%v: process %d responded after its exit", signal, pid)
		}
		pid = g.awaitNewAgent(pid)
		if pid != next {
			t.Fatalf("%v: process %d answered, %d is the agent", signal, next, pid)
		}
		if log := g.read("keeper.log")[logOffset:]; !strings.Contains(log, "after=0s") {
			t.Errorf("%v: the keeper delayed the restart:\n%s", signal, log)
		}
	}

	// A restarted keeper holds the sockets too.
	old, err := keeperPID(g.dir)
	if err != nil {
		t.Fatal(err)
	}
	logOffset := len(g.read("keeper.log"))
	g.kill(old)
	g.until("a new keeper holds the sockets", func() bool {
		return strings.Contains(g.read("keeper.log")[logOffset:], "holding the agent's listening sockets")
	})
	g.servingPID()
	g.kill(pid)
	g.waitExit(pid)
	if next := g.servingPID(); next == pid {
		t.Errorf("process %d responded after its exit", pid)
	}
	pid = g.awaitNewAgent(pid)

	// Clients are refused if the agent fails to start.
	broken := filepath.Join(g.dir, "broken")
	if err := os.WriteFile(broken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	g.kill(pid)
	g.until("clients are refused", func() bool {
		c, err := net.Dial("unix", filepath.Join(g.dir, "api"))
		if err == nil {
			c.Close()
		}
		return err != nil
	})

	// An agent without socket handover still starts.
	if err := os.WriteFile(filepath.Join(g.dir, "old"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(broken); err != nil {
		t.Fatal(err)
	}
	pid = g.awaitNewAgent(pid)
	if now := g.servingPID(); now != pid {
		t.Errorf("process %d responded, want %d", now, pid)
	}
}

// An older agent does not take over the held sockets, and must be able to bind their addresses.
func TestAnOlderAgentFindsItsAddressesFree(t *testing.T) {
	g := startGuarded(t)
	pid := g.awaitNewAgent(0)
	if err := os.WriteFile(filepath.Join(g.dir, "old"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	g.kill(pid)
	pid = g.awaitNewAgent(pid)
	if now := g.servingPID(); now != pid {
		t.Errorf("process %d responded, want %d", now, pid)
	}
}

// The client must work with a keeper that does not support socket handover.
func TestAnOlderKeeperHoldsNothing(t *testing.T) {
	dir := runDir(t)
	l, err := net.Listen("unix", keeper.Socket(dir))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				for in := bufio.NewScanner(c); in.Scan(); {
					var q keeper.Request
					a := keeper.Response{Version: keeper.Version}
					if err := json.Unmarshal(in.Bytes(), &q); err != nil || q.Op != keeper.OpList && q.Op != keeper.OpGuard {
						a.Error = `operation "` + string(q.Op) + `" is not known to this keeper`
					}
					if err := json.NewEncoder(c).Encode(a); err != nil {
						return
					}
				}
			}()
		}
	}()
	if held := keeper.Take(t.Context(), dir); len(held) > 0 {
		t.Errorf("Take returned %v, want no sockets", held)
	}
	c, err := keeper.Start(t.Context(), config(dir, discardLog()))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.Hold(t.Context(), "own", l.(*net.UnixListener)); err != nil {
		t.Error(err)
	}
	if err := c.Guard(t.Context(), keeper.Agent{PID: os.Getpid(), Args: []string{"/bin/true"}, Output: "/dev/null", PIDFile: dir + "/pid"}); err != nil {
		t.Error(err)
	}
	if !c.Return(t.Context()) {
		t.Error("Return reports that the keeper will not restart the agent")
	}
}

// A host shutdown stops the keeper and the agent together.
func TestHostShutdownDoesNotRestartTheAgent(t *testing.T) {
	g := startGuarded(t)
	agent := g.awaitNewAgent(0)
	old, err := keeperPID(g.dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, pid := range []int{old, agent} {
		if err := unix.Kill(pid, unix.SIGTERM); err != nil {
			t.Fatal(err)
		}
	}
	g.waitExit(agent)
	g.waitExit(old)
	g.until("no keeper would restart the agent", func() bool {
		_, err := keeperPID(g.dir)
		log := g.read("keeper.log")
		// The agent may have spawned a keeper just before it exited, without registering there.
		unregistered := strings.LastIndex(log, "keeper started") > strings.LastIndex(log, "supervising the agent")
		return err != nil || unregistered || strings.Contains(log, "the agent shut down cleanly")
	})
	if n := len(g.read("starts")); n != 1 {
		t.Errorf("started %d times, want once", n)
	}
}
