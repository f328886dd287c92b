package localfiles

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/troupe-sh/troupe/internal/volumetar"
)

// Stamp returns a hash of the directory's listing, which changes with any edit of a file.
func (d *Directory) Stamp() string {
	hash := sha256.New()
	for _, f := range d.files {
		fmt.Fprintf(hash, "%q %d %o %d %d %q\n", f.Path, f.Type, f.Mode, f.Size, f.Modified.UnixNano(), f.Target)
	}
	return fmt.Sprintf("%.12x", hash.Sum(nil))
}

// IsEmpty reports whether the directory has only subdirectories and empty files, such as .gitkeep.
func (d *Directory) IsEmpty() bool {
	return !slices.ContainsFunc(d.files, func(f file) bool { return f.Type != volumetar.Directory && f.Size > 0 })
}

// Digest returns a hash of the names and contents in an archive. It ignores what differs between two checkouts of the
// same files: their order, times, owners and hard links, and all of their modes but the owner's permission to execute.
func Digest(ctx context.Context, archive io.Reader) (string, error) {
	const executable = 0o100
	contents := map[string]string{} // by path
	r := volumetar.NewReader(archive, &volumetar.Warnings{})
	for {
		e, err := r.Next()
		if err == io.EOF {
			break
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return "", err
		}
		switch e.Type {
		case volumetar.File:
			hash := sha256.New()
			if _, err := io.Copy(hash, r); err != nil {
				return "", err
			}
			contents[e.Path] = fmt.Sprintf("%o %x", e.Mode&executable, hash.Sum(nil))
		case volumetar.HardLink:
			contents[e.Path] = contents[e.Target]
		default:
			contents[e.Path] = fmt.Sprintf("type %d %q", e.Type, e.Target)
		}
	}
	hash := sha256.New()
	for _, path := range slices.Sorted(maps.Keys(contents)) {
		fmt.Fprintf(hash, "%q %s\n", path, contents[path])
	}
	return fmt.Sprintf("%.16x", hash.Sum(nil)), nil
}
