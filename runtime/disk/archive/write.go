package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/volumetar"
	"github.com/troupe-sh/troupe/runtime/disk/spill"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

const changedWarning = "files changed or disappeared while they were read"

// Write writes the files of t as an archive. Pods can modify the tree
// meanwhile. The archive gets its end marker only if ctx has not ended.
func Write(ctx context.Context, out io.Writer, t *tree.Tree, scratch tree.Scratch, warnings *volumetar.Warnings) error {
	w := volumetar.NewWriter(out, warnings)
	// The content of hard-linked files is written once, under the first path. If that path has vanished, the next link
	// takes over. replacementPath maps the vanished path to that link, or to "" until one is written.
	space := scratch.Space()
	defer space.Close()
	replacementPath := space.NewTable()
	replace := func(vanished, link string) { replacementPath.Put(vanished, int64(replacementPath.Intern(link))) }
	warnChanged := func(path string) { warnings.Add(changedWarning, path) }
	began := time.Now().UnixNano()
	err := t.WalkLive(ctx, scratch, func(e tree.Entry) error {
		modifiedMeanwhile := began < e.Modified && e.Modified <= time.Now().UnixNano()
		if e.Type() == unix.S_IFDIR && modifiedMeanwhile {
			warnChanged(e.Path) // its files may have moved to a directory that is already written
		}
		firstPath := e.Path
		if e.SameAs != "" {
			firstPath = e.SameAs
			if link, ok := replacementPath.Get(firstPath); ok {
				e.SameAs = replacementPath.Text(spill.Ref(link[0]))
			}
		}
		switch err := addEntry(w, t, e); {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case tree.Vanished(err):
			replace(firstPath, "")
			warnChanged(e.Path)
			return nil
		case errors.Is(err, volumetar.ErrChanged):
			warnChanged(e.Path)
		case err != nil:
			return fmt.Errorf("file %.200q: %w", e.Path, err)
		}
		if e.HasContent() && firstPath != e.Path {
			replace(firstPath, e.Path)
		}
		return nil
	}, warnChanged)
	if err := cmp.Or(context.Cause(ctx), space.Err(), err); err != nil {
		return err
	}
	return w.Close()
}

func addEntry(w *volumetar.Writer, t *tree.Tree, e tree.Entry) error {
	converted := volumetar.Entry{Path: e.Path, Mode: e.Mode &^ unix.S_IFMT, UID: e.UID, GID: e.GID, Modified: time.Unix(0, e.Modified), Target: e.Target, Attrs: e.Attrs}
	switch {
	case e.HasContent():
		f, err := t.File(e.Path, os.O_RDONLY)
		if err != nil {
			return err
		}
		defer f.Close()
		return w.AddFile(converted, f)
	case e.SameAs != "":
		converted.Type = volumetar.HardLink
		converted.Target = e.SameAs
		converted.Attrs = nil
	case e.Type() == unix.S_IFDIR:
		converted.Type = volumetar.Directory
	case e.Type() == unix.S_IFLNK:
		converted.Type = volumetar.Symlink
	case e.Type() == unix.S_IFIFO:
		converted.Type = volumetar.FIFO
	default:
		converted.Type = volumetar.Device
	}
	return w.Add(converted)
}
