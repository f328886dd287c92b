package agentdirs_test

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

func TestSettingsAreReadAsWritten(t *testing.T) {
	d := agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}
	if _, found, err := d.Read(); found || err != nil {
		t.Fatalf("Read of an empty directory: found %v, error %v", found, err)
	}
	want := agentdirs.Settings{Node: "n1", RunDir: d.Run, Containerd: "/x/containerd.sock", ContainerdNamespace: "troupe", PrivateContainerd: true, CgroupParent: "troupe"}
	if err := d.Write(want); err != nil {
		t.Fatal(err)
	}
	got, found, err := d.Read()
	if err != nil || !found || got != want {
		t.Fatalf("Read: %+v, found %v, error %v; want %+v", got, found, err, want)
	}
}

func TestPIDIgnoresOtherPrograms(t *testing.T) {
	d := agentdirs.Dirs{Run: filepath.Join(t.TempDir(), "run")}
	if pid, err := d.PID(); pid != 0 || err != nil {
		t.Fatalf("PID without a file: %d, %v", pid, err)
	}
	removePIDFile, err := d.WritePID()
	if err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(d.PIDFile())
	if err != nil || string(b) != strconv.Itoa(os.Getpid())+"\n" {
		t.Fatalf("pid file: %q, %v", b, err)
	}
	// The file names this test's process, which is running but is not trouped.
	if pid, err := d.PID(); pid != 0 || err != nil {
		t.Fatalf("PID of another process: %d, %v", pid, err)
	}
	removePIDFile()
	if _, err := os.Stat(d.PIDFile()); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("pid file after the end: %v", err)
	}
}

// poseAsAgent gives this process the name by which an agent is recognized, until the test ends.
func poseAsAgent(t *testing.T) {
	t.Helper()
	const nameFile = "/proc/self/comm"
	original, err := os.ReadFile(nameFile)
	if err != nil {
		t.Fatal(err)
	}
	rename := func(name string) {
		if err := os.WriteFile(nameFile, []byte(name), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	rename("trouped")
	t.Cleanup(func() { rename(strings.TrimSpace(string(original))) })
}

// The PID file of a killed agent may contain a process ID that another agent has reused.
func TestPIDIgnoresAReusedProcessID(t *testing.T) {
	poseAsAgent(t)
	if !agentdirs.IsAgent(os.Getpid()) {
		t.Fatal("this process is not taken for an agent")
	}
	mine, others := agentdirs.Dirs{Run: t.TempDir()}, agentdirs.Dirs{Run: t.TempDir()}
	removePIDFile, err := mine.WritePID()
	if err != nil {
		t.Fatal(err)
	}
	defer removePIDFile()
	if err := os.WriteFile(others.PIDFile(), []byte(strconv.Itoa(os.Getpid())+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if pid, err := mine.PID(); pid != os.Getpid() || err != nil {
		t.Errorf("locked file: PID = %d, %v; want this process", pid, err)
	}
	if pid, err := others.PID(); pid != 0 || err != nil {
		t.Errorf("unlocked file: PID = %d, %v; want 0", pid, err)
	}
}

// Taken reports whether an agent holds the data directory's lock. Polling it must never make a starting agent's Lock
// fail.
func TestTakenDoesNotInterfereWithLock(t *testing.T) {
	d := agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}
	if taken, err := d.Taken(); taken || err != nil {
		t.Errorf("without the lock: Taken = %v, %v; want false", taken, err)
	}
	done := make(chan struct{})
	var pollers sync.WaitGroup
	for range 2 {
		pollers.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				if _, err := d.Taken(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for range 2000 {
		unlock, err := d.Lock()
		if err != nil {
			t.Error(err)
			break
		}
		if taken, err := d.Taken(); !taken || err != nil {
			t.Errorf("with the lock: Taken = %v, %v; want true", taken, err)
		}
		if _, err := d.Lock(); !errors.Is(err, agentdirs.ErrTaken) {
			t.Errorf("second Lock: got %v, want ErrTaken", err)
		}
		unlock()
	}
	close(done)
	pollers.Wait()
}

// TakePID never removes the file of a concurrently starting agent without returning
// that agent's process ID.
func TestTakePIDSeesAConcurrentlyStartingAgent(t *testing.T) {
	poseAsAgent(t)
	d := agentdirs.Dirs{Run: filepath.Join(t.TempDir(), "run")}
	if pid, err := d.TakePID(); pid != 0 || err != nil {
		t.Fatalf("no agent: %d, %v", pid, err)
	}
	for range 500 {
		up := make(chan func(), 1)
		go func() {
			removePIDFile, err := d.WritePID()
			if err != nil {
				t.Error(err)
			}
			up <- removePIDFile
		}()
		var removePIDFile func()
		seen := false
		for removePIDFile == nil {
			select {
			case removePIDFile = <-up:
			default:
			}
			pid, err := d.TakePID()
			if err != nil {
				t.Fatal(err)
			}
			seen = seen || pid == os.Getpid()
		}
		if !seen {
			t.Fatal("TakePID removed the file without returning its PID")
		}
		removePIDFile()
	}
}

func TestResolveRequiresDedicatedDirectories(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(dir, "link")
	if err := os.Symlink(dir, link); err != nil {
		t.Fatal(err)
	}
	got, err := agentdirs.Dirs{Data: filepath.Join(link, "a", "..", "data", "x"), Run: filepath.Join(link, "run") + "/"}.Resolve()
	if want := (agentdirs.Dirs{Data: filepath.Join(dir, "data", "x"), Run: filepath.Join(dir, "run")}); err != nil || got != want {
		t.Errorf("Resolve: %+v, %v; want %+v", got, err, want)
	}
	root := filepath.Join(dir, "root")
	if err := os.Symlink("/", root); err != nil {
		t.Fatal(err)
	}
	// Both directories must be set. Neither may resolve to / or a directory directly below it, and the run directory
	// must not contain the data directory.
	for _, d := range []agentdirs.Dirs{
		{},
		{Data: dir},
		{Run: dir},
		{Data: "/", Run: dir},
		{Data: dir, Run: "/"},
		{Data: dir, Run: "/run"},
		{Data: dir, Run: "/run/x/.."},
		{Data: dir, Run: root},
		{Data: dir, Run: filepath.Join(root, "nothing")},
		{Data: dir, Run: dir},
		{Data: filepath.Join(dir, "d"), Run: dir},
	} {
		if got, err := d.Resolve(); err == nil {
			t.Errorf("Resolve of %+v: %+v, want an error", d, got)
		}
	}
}

func TestNameIsUniquePerDataDirectory(t *testing.T) {
	a, b := agentdirs.Dirs{Data: "/var/lib/a"}, agentdirs.Dirs{Data: "/var/lib/b"}
	if own := (agentdirs.Dirs{Data: agentdirs.DataDir}); own.Name() != "troupe" || a.Name() == b.Name() || a.Name() == own.Name() {
		t.Errorf("names %s, %s, %s; want troupe for the default directory, and all different", own.Name(), a.Name(), b.Name())
	}
}

// "troupe down --purge" deletes the agent's directories, so Own refuses to adopt one that has a user's files.
func TestOwnRejectsUnrelatedFiles(t *testing.T) {
	dir := t.TempDir()
	put := func(path string) {
		t.Helper()
		path = filepath.Join(dir, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	put("begun/trouped.log") // the leftovers of a failed start
	put("begun/trouped.log.1")
	put("begun/lock")
	put("begun/journal/raft.db")
	put("begun/history/1")
	put("begun/api/ca.crt")
	put("left/netns/u1/net")
	put("left/keeper/lock")
	put("home/thesis.txt")
	data := func(name string) string { return filepath.Join(dir, name) }
	for d, wantFlag := range map[agentdirs.Dirs]string{
		{Data: data("new"), Run: data("run")}:    "",
		{Data: data("begun"), Run: data("left")}: "",
		{Data: data("home"), Run: data("run")}:   "--data-dir",
		{Data: data("new"), Run: data("home")}:   "--run-dir",
	} {
		err := d.Own()
		if wantFlag == "" && err != nil || wantFlag != "" && (err == nil || !strings.Contains(err.Error(), wantFlag) || !strings.Contains(err.Error(), "thesis.txt")) {
			t.Errorf("Own of %+v: unexpected result %v", d, err)
		}
	}
	// "volumes" counts as the agent's if it contains only pvc-*, disk-*, lost+found and _staging.
	for file, own := range map[string]bool{"kept/volumes/pvc-1/image": true, "mounted/volumes/lost+found/1": true, "staged/volumes/_staging/1": true, "library/volumes/first.txt": false} {
		put(file)
		if err := (agentdirs.Dirs{Data: data(strings.Split(file, "/")[0]), Run: data("run")}).Own(); (err == nil) != own {
			t.Errorf("with %s: %v; want accepted: %t", file, err, own)
		}
	}
	for _, keys := range []string{"pki", "api"} { // of a cluster's node, and of a single node
		for _, file := range []string{"lock", "agent.json.damaged", keys + "/machine.key"} {
			put(filepath.Join("recovering-"+keys, file))
		}
		if err := (agentdirs.Dirs{Data: data("recovering-" + keys), Run: data("run")}).Own(); err != nil {
			t.Errorf("without settings, and with a key in %s: %v", keys, err)
		}
	}
	known := agentdirs.Dirs{Data: data("begun"), Run: data("left")}
	if err := known.Write(agentdirs.Settings{RunDir: known.Run}); err != nil {
		t.Fatal(err)
	}
	put("begun/note.txt") // added after the agent's first start
	put("left/note.txt")
	if err := known.Own(); err != nil {
		t.Errorf("an agent that was there before: %v", err)
	}
	known.Run = data("home")
	if err := known.Own(); err == nil {
		t.Error("a new run directory with unrelated files was accepted")
	}
}
