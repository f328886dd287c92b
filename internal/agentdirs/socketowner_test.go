package agentdirs_test

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// An agent is found through its socket's owner file, or through the settings in its data directory. The owner file is
// SOCKET.json, and names the agent's directories. Write creates it if the settings have a socket, At reads it, and
// Forget removes it. Socket() is the default path, troupe.sock in the run directory.
func TestFindBySocketOrDirectories(t *testing.T) {
	dir := t.TempDir()
	agent := func(name, socket string) agentdirs.Dirs {
		t.Helper()
		d := agentdirs.Dirs{Data: filepath.Join(dir, name), Run: filepath.Join(dir, "run", name)}
		if err := os.MkdirAll(d.Data, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := d.Write(agentdirs.Settings{Node: name, RunDir: d.Run, Socket: socket}); err != nil {
			t.Fatal(err)
		}
		return d
	}
	a := agent("a", filepath.Join(dir, "run", "a", "troupe.sock"))
	b := agent("b", filepath.Join(dir, "sockets", "b"))
	old := agent("old", "") // has no owner file
	link := filepath.Join(dir, "link")
	if err := os.Symlink(filepath.Join(dir, "sockets"), link); err != nil {
		t.Fatal(err)
	}
	unrelated, err := net.Listen("unix", filepath.Join(dir, "silent"))
	if err != nil {
		t.Fatal(err)
	}
	defer unrelated.Close()

	for name, c := range map[string]struct {
		given         agentdirs.Dirs
		socket        string
		want          agentdirs.Dirs
		foundSocket   string
		wantError     string // expected error
		wantElsewhere bool   // the error is ErrElsewhere
	}{
		"by its socket":                          {socket: a.Socket(), want: a, foundSocket: a.Socket()},
		"by a socket elsewhere":                  {socket: filepath.Join(dir, "sockets", "b"), want: b, foundSocket: filepath.Join(dir, "sockets", "b")},
		"by another path to it":                  {socket: filepath.Join(link, "b"), want: b, foundSocket: filepath.Join(link, "b")},
		"by its data":                            {given: agentdirs.Dirs{Data: b.Data}, want: b, foundSocket: filepath.Join(dir, "sockets", "b")},
		"by its run directory":                   {given: agentdirs.Dirs{Run: a.Run}, want: a, foundSocket: a.Socket()},
		"by all":                                 {given: a, socket: a.Socket(), want: a, foundSocket: a.Socket()},
		"an old one by its directories":          {given: old, want: old, foundSocket: old.Socket()},
		"an old one with a socket elsewhere":     {given: old, socket: dir + "/x", want: old, foundSocket: dir + "/x"},
		"socket and data of two agents":          {given: agentdirs.Dirs{Data: a.Data}, socket: filepath.Join(dir, "sockets", "b"), wantError: b.Data + ", not " + a.Data},
		"socket and run directory of two agents": {given: agentdirs.Dirs{Run: b.Run}, socket: a.Socket(), wantError: a.Run + ", not " + b.Run},
		"data and run directory of two agents":   {given: agentdirs.Dirs{Data: b.Data, Run: a.Run}, wantError: a.Data + ", not " + b.Data},
		"a socket that is not its own":           {given: b, socket: dir + "/x", wantError: "listens at " + dir + "/sockets/b, not at " + dir + "/x", wantElsewhere: true},
		"a missing socket":                       {socket: dir + "/x", wantError: "cannot determine whether the socket " + dir + "/x belongs to", wantElsewhere: true},
		"another program's socket":               {given: old, socket: dir + "/silent", wantError: "listens at " + dir + "/silent", wantElsewhere: true},
	} {
		got, foundSocket, err := agentdirs.Find(c.given, c.socket)
		if c.wantError == "" && (err != nil || got != c.want || foundSocket != c.foundSocket) {
			t.Errorf("%s: %+v at %s, %v; want %+v at %s", name, got, foundSocket, err, c.want, c.foundSocket)
		}
		if c.wantError != "" && (err == nil || !strings.Contains(err.Error(), c.wantError) || errors.Is(err, agentdirs.ErrElsewhere) != c.wantElsewhere) {
			t.Errorf("%s: error %v, want one with %q", name, err, c.wantError)
		}
	}

	if err := a.Forget(filepath.Join(dir, "sockets", "b")); err != nil {
		t.Fatal(err)
	}
	if got, known, err := agentdirs.At(filepath.Join(dir, "sockets", "b")); got != b || !known || err != nil {
		t.Errorf("Forget changed another agent's owner file: %+v, %v, %v", got, known, err)
	}
	if err := b.Forget(filepath.Join(dir, "sockets", "b")); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(filepath.Join(dir, "sockets")); len(left) > 0 || err != nil {
		t.Errorf("files left after Forget: %v, %v", left, err)
	}
}
