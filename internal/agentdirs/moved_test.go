//go:build linux

package agentdirs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// copyOfAgent returns the directories of an agent that has run, and those of a copy that has not.
func copyOfAgent(t *testing.T, privateContainerd bool) (original, copied Dirs) {
	t.Helper()
	original = must.Get(Dirs{Data: t.TempDir(), Run: t.TempDir()}.Resolve())(t)
	copied = must.Get(Dirs{Data: t.TempDir(), Run: original.Run}.Resolve())(t)
	s := Settings{
		RunDir: original.Run, Socket: original.Socket(), PrivateContainerd: privateContainerd,
		ContainerdNamespace: original.Name(), CgroupParent: original.Name(),
	}
	must.Succeed(t, copied.Write(s), original.Write(s))
	return original, copied
}

func TestNamesFollowAMoveButNotACopy(t *testing.T) {
	expect := func(state string, d Dirs, want string) {
		t.Helper()
		if namespace, cgroup := d.Names(); namespace != want || cgroup != want {
			t.Errorf("%s: got %q and %q, want %q", state, namespace, cgroup, want)
		}
	}
	original, copied := copyOfAgent(t, true)
	expect("a copy that contains its images", copied, original.Name())

	original, copied = copyOfAgent(t, false)
	expect("the original", original, original.Name())
	expect("a copy", copied, copied.Name())

	must.Succeed(t, copied.Tell(copied.Socket()))
	expect("a copy that has run with the original's names", copied, original.Name())
	expect("its original", original, original.Name())
	if got := original.NamespaceSharedWith(); got != copied.Data {
		t.Errorf("the original shares its namespace with %q, want %q", got, copied.Data)
	}

	must.Succeed(t, os.RemoveAll(original.Data))
	expect("a new node at the old path", original, original.Name()+"-2")
	must.Succeed(t, original.Tell(original.Socket()))
	expect("moved", copied, original.Name())
	expect("moved, with another run directory", Dirs{Data: copied.Data, Run: t.TempDir()}, copied.Name())
}

func TestAMoveWithRunningPodsIsRefused(t *testing.T) {
	original, copied := copyOfAgent(t, false)
	stop := `run "troupe down --data-dir ` + original.Data + `"`
	expectAdvice := func(want string) {
		t.Helper()
		if err := copied.CheckMove(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want the advice: %s", err, want)
		}
	}
	must.Succeed(t, copied.CheckMove(), os.MkdirAll(filepath.Join(original.Run, "io", "container"), 0o700))
	must.Succeed(t, original.CheckMove(), Dirs{Data: t.TempDir(), Run: original.Run}.CheckMove())
	expectAdvice(": " + stop)
	must.Succeed(t, original.Write(Settings{ContainerdNamespace: "unrelated"}), copied.CheckMove())
	must.Succeed(t, os.RemoveAll(original.Data))
	expectAdvice("move the original back, " + stop)
}
