package keeper_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/keeper"
)

// The keeper, the process that collects logs, also restarts an agent that has registered with Guard. The test's agent
// appends one byte to the file "starts" each time it starts. Both are real processes of the test binary (TestMain in
// keeper_test.go), and the agent's client in turn restarts a keeper that dies. The keeper logs to the file
// "keeper.log".

// guardedRole is a supervised agent that is restarted even after SIGTERM. It sends its PID to clients of the
// socket "api". If dir contains a file "broken", it exits at startup. With a file "old", it acts as a version
// without socket handover.
func guardedRole(dir string) error {
	if err := appendTo(filepath.Join(dir, "starts"), "."); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(dir, "broken")); err == nil {
		return fmt.Errorf("broken")
	}
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM)
	defer stop()
	_, err := os.Stat(filepath.Join(dir, "old"))
	old := err == nil
	api, err := guardedListener(ctx, dir, old)
	if err != nil {
		return err
	}
	cfg := config(dir, slog.New(slog.NewTextHandler(os.Stderr, nil)))
	c, err := keeper.Start(ctx, cfg)
	if err != nil {
		return err
	}
	pidFile := filepath.Join(dir, "pid")
	err = c.Guard(ctx, keeper.Agent{
		PID: os.Getpid(), Args: []string{cfg.Path, "guarded", dir}, Dir: dir, Env: os.Environ(),
		Output: filepath.Join(dir, "output"), PIDFile: pidFile,
	})
	if err != nil {
		return err
	}
	if !old {
		if err := c.Hold(ctx, "api", api.(*net.UnixListener)); err != nil {
			return err
		}
	}
	go func() {
		for {
			client, err := api.Accept()
			if err != nil {
				return
			}
			fmt.Fprint(client, os.Getpid())
			client.Close()
		}
	}()
	if err := os.WriteFile(pidFile+".new", []byte(strconv.Itoa(os.Getpid())), 0o600); err != nil {
		return err
	}
	if err := os.Rename(pidFile+".new", pidFile); err != nil {
		return err
	}
	<-ctx.Done()
	// Return requests an immediate restart, and is false if the keeper was stopped too.
	if !c.Return(context.Background()) {
		return os.Remove(pidFile)
	}
	return nil
}

func guardedListener(ctx context.Context, dir string, old bool) (net.Listener, error) {
	path := filepath.Join(dir, "api")
	if !old {
		if held := keeper.Take(ctx, dir)["api"]; held != nil {
			return net.FileListener(held)
		}
	}
	if c, err := net.Dial("unix", path); err == nil {
		c.Close()
		return nil, fmt.Errorf("another process listens at %s", path)
	}
	if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
		return nil, err
	}
	return net.Listen("unix", path)
}

func appendTo(path, text string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteString(text)
	return err
}

// guarded observes a guardedRole agent across restarts.
type guarded struct {
	t   *testing.T
	dir string
}

func startGuarded(t *testing.T) guarded {
	g := guarded{t, runDir(t)}
	cfg := config(g.dir, discardLog())
	first := exec.Command(cfg.Path, "guarded", g.dir)
	first.Stderr = t.Output()
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { defer close(ended); _ = first.Wait() }()
	t.Cleanup(func() {
		// The keeper and the agent restart each other, so one round of kills may not be enough.
		until(t, func() bool { return killUsersOf(g.dir) == 0 }, func() string { return "processes of " + g.dir + " keep starting" })
		<-ended
	})
	return g
}

// killUsersOf kills the processes that have dir as an argument, and returns their number.
func killUsersOf(dir string) (killed int) {
	commands, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, file := range commands {
		if command, _ := os.ReadFile(file); strings.Contains(string(command), "\x00"+dir+"\x00") {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			_ = unix.Kill(pid, unix.SIGKILL)
			killed++
		}
	}
	return killed
}

func (g guarded) read(name string) string {
	b, err := os.ReadFile(filepath.Join(g.dir, name))
	if err != nil && !os.IsNotExist(err) {
		g.t.Fatal(err)
	}
	return string(b)
}

// awaitNewAgent waits for an agent whose PID is not last, and returns that PID.
func (g guarded) awaitNewAgent(last int) (pid int) {
	g.t.Helper()
	g.until("an agent runs", func() bool {
		pid, _ = strconv.Atoi(g.read("pid"))
		return pid != 0 && pid != last
	})
	return pid
}

func (g guarded) until(what string, cond func() bool) {
	g.t.Helper()
	until(g.t, cond, func() string { return what + "\n" + g.read("output") })
}

func (g guarded) kill(pid int) {
	g.t.Helper()
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		g.t.Fatal(err)
	}
}

func TestAnAgentThatIsKilledIsStartedAgain(t *testing.T) {
	g := startGuarded(t)
	first := g.awaitNewAgent(0)
	g.kill(first)
	second := g.awaitNewAgent(first)

	// A restarted keeper supervises the agent too.
	old, err := keeperPID(g.dir)
	if err != nil {
		t.Fatal(err)
	}
	logOffset := len(g.read("keeper.log"))
	g.kill(old)
	g.until("a new keeper supervises the agent", func() bool {
		return strings.Contains(g.read("keeper.log")[logOffset:], fmt.Sprintf("\"supervising the agent\" pid=%d\n", second))
	})
	g.kill(second)
	third := g.awaitNewAgent(second)

	// A deliberate stop removes the PID file first.
	if err := os.Remove(filepath.Join(g.dir, "pid")); err != nil {
		t.Fatal(err)
	}
	g.kill(third)
	g.until("the keeper has noticed the agent's exit", func() bool { return strings.Contains(g.read("keeper.log"), "the agent shut down cleanly") })
	if n := len(g.read("starts")); n != 3 {
		t.Errorf("started %d times, want 3", n)
	}
}

// A keeper can come up after the client's spawn has timed out. The next attempt finds it running.
func TestAgentRegistersWithAnAlreadyRunningKeeper(t *testing.T) {
	dir := runDir(t)
	cfg := config(dir, discardLog())
	otherConfig := cfg
	cfg.Path = filepath.Join(dir, "program")
	link := func() {
		t.Helper()
		if err := os.Symlink(otherConfig.Path, cfg.Path); err != nil {
			t.Fatal(err)
		}
	}
	link()
	c := startKeeper(t, cfg)
	a := keeper.Agent{PID: os.Getpid(), Args: []string{"/bin/true"}, Output: "/dev/null", PIDFile: dir + "/pid"}
	if err := c.Guard(t.Context(), a); err != nil {
		t.Fatal(err)
	}
	g := guarded{t, dir}
	logOffset := len(g.read("keeper.log"))
	old, err := keeperPID(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(cfg.Path); err != nil { // so that c starts none
		t.Fatal(err)
	}
	g.kill(old)
	other, err := keeper.Start(t.Context(), otherConfig)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if now := g.read("keeper.log")[logOffset:]; strings.Contains(now, "supervising the agent") {
		t.Fatalf("the keeper supervises an agent that has not registered:\n%s", now)
	}
	link()
	g.until("the running keeper supervises the agent", func() bool {
		return strings.Contains(g.read("keeper.log")[logOffset:], fmt.Sprintf("\"supervising the agent\" pid=%d\n", a.PID))
	})
}

func TestFailedAgentStartIsRetried(t *testing.T) {
	g := startGuarded(t)
	first := g.awaitNewAgent(0)
	broken := filepath.Join(g.dir, "broken")
	if err := os.WriteFile(broken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	g.kill(first)
	g.until("two restarts were attempted", func() bool { return len(g.read("starts")) >= 3 })
	if err := os.Remove(broken); err != nil {
		t.Fatal(err)
	}
	g.awaitNewAgent(first)
	if !strings.Contains(g.read("output"), "broken") {
		t.Errorf("the agent's output is %q, want its startup error", g.read("output"))
	}
}

func TestGuardRejectsAnInvalidAgent(t *testing.T) {
	dir := runDir(t)
	c := startKeeper(t, config(dir, discardLog()))
	valid := keeper.Agent{PID: os.Getpid(), Args: []string{"/bin/true"}, Output: "/dev/null", PIDFile: dir + "/pid"}
	for want, invalidate := range map[string]func(*keeper.Agent){
		"process id 0":                   func(a *keeper.Agent) { a.PID = 0 },
		"absolute path":                  func(a *keeper.Agent) { a.Args = []string{"true"} },
		"must be absolute paths":         func(a *keeper.Agent) { a.PIDFile = "pid" },
		"agent 4194304: no such process": func(a *keeper.Agent) { a.PID = 1 << 22 }, // above the highest possible PID
	} {
		a := valid
		invalidate(&a)
		if err := c.Guard(t.Context(), a); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want one with %q", err, want)
		}
	}
}

// The kernel allows an environment of 2 MiB.
func TestAnAgentWithAVeryLargeEnvironment(t *testing.T) {
	dir := runDir(t)
	c := startKeeper(t, config(dir, discardLog()))
	a := keeper.Agent{PID: os.Getpid(), Args: []string{"/bin/true"}, Output: "/dev/null", PIDFile: dir + "/pid"}
	for n := range 20 {
		a.Env = append(a.Env, fmt.Sprintf("V%d=%s", n, strings.Repeat("\x01", 100_000)))
	}
	if err := c.Guard(t.Context(), a); err != nil {
		t.Error(err)
	}
}
