//go:build linux

package localfiles

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/volumetar"
)

func TestADigestCoversOnlyNamesAndContents(t *testing.T) {
	digestAfter := func(edit func(a, b string) error) string {
		dir := t.TempDir()
		a, b := filepath.Join(dir, "a"), filepath.Join(dir, "b")
		must.Succeed(t, os.WriteFile(a, []byte("text"), 0o644), os.WriteFile(b, []byte("text"), 0o644), edit(a, b))
		var archive bytes.Buffer
		must.Succeed(t, must.Get(Scan(t.Context(), dir, &volumetar.Warnings{}))(t).Write(&archive))
		return must.Get(Digest(t.Context(), &archive))(t)
	}
	original := digestAfter(func(string, string) error { return nil })
	for name, c := range map[string]struct {
		edit    func(a, b string) error
		differs bool
	}{
		"another umask": {func(a, _ string) error { return os.Chmod(a, 0o664) }, false},
		"a hard link":   {func(a, b string) error { must.Succeed(t, os.Remove(b)); return os.Link(a, b) }, false},
		"other content": {func(a, _ string) error { return os.WriteFile(a, []byte("next"), 0o644) }, true},
		"another name":  {func(a, _ string) error { return os.Rename(a, a+".old") }, true},
		"an executable": {func(a, _ string) error { return os.Chmod(a, 0o755) }, true},
		"a directory":   {func(a, _ string) error { return os.Mkdir(a+".d", 0o755) }, true},
	} {
		if differs := digestAfter(c.edit) != original; differs != c.differs {
			t.Errorf("%s: the digest differs: %t, want %t", name, differs, c.differs)
		}
	}
}
