//go:build unix

package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

func TestMergeUnderSudoNamesTheOwner(t *testing.T) {
	t.Setenv("SUDO_USER", "ann")
	t.Setenv("SUDO_GID", "1")
	for uid, wantAdvice := range map[string]bool{"": false, strconv.Itoa(os.Geteuid()): false, strconv.Itoa(os.Geteuid() + 1): true} {
		t.Setenv("SUDO_UID", uid)
		file := filepath.Join(t.TempDir(), "config")
		log := must.Get(tryMerge(t, adminOf(t, "id", "a:1"), file))(t)
		if strings.Contains(log, "not to ann") != wantAdvice || ownerOf(file) != os.Geteuid() {
			t.Errorf("SUDO_UID=%s: the owner is %d, and the output:\n%s", uid, ownerOf(file), log)
		}
	}
}

func TestSudosCallerGetsOnlyNewFilesInOwnDirectories(t *testing.T) {
	home := t.TempDir()
	file := filepath.Join(home, ".kube", "config")
	owner, other := &sudoUser{uid: os.Geteuid()}, &sudoUser{uid: os.Geteuid() + 1}
	if got := owner.missingInOwnDirectory(file); !slices.Equal(got, []string{file, filepath.Dir(file)}) {
		t.Errorf("the directory's owner gets %q, want the file and its new parent", got)
	}
	if got := other.missingInOwnDirectory(file); got != nil {
		t.Errorf("another user gets %q", got)
	}
	if got := owner.missingInOwnDirectory(saveKubeconfig(t, "")); got != nil {
		t.Errorf("the owner of an existing file changes: %q", got)
	}
}
