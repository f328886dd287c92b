package tree

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Selection is a directory of the host, or some of its files.
type Selection struct {
	Base   string   // an administrator has chosen it, so its symbolic links are followed
	Path   string   // of the tree's root below Base; a pod may have replaced any part of it
	Files  []string // if set, the only paths below the root that a walk reports, with their directories
	Except []string // paths below the root that a walk skips
}

// Root returns the absolute path of the directory.
func (s Selection) Root() string { return filepath.Join(s.Base, s.Path) }

// Open opens the selected part of the directory, which can be a mount point.
func (s Selection) Open() (*Tree, error) {
	base, err := os.OpenFile(s.Base, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer base.Close()
	root, err := (&Tree{root: base, crossesMounts: true}).open(s.Path, unix.O_RDONLY|unix.O_DIRECTORY)
	switch {
	case errors.Is(err, unix.ELOOP), errors.Is(err, unix.ENOTDIR):
		return nil, fmt.Errorf("%s is not a directory, or its path has a symbolic link, which is not followed", s.Root())
	case err != nil:
		return nil, pathError("open", s.Root(), errors.Unwrap(err))
	}
	return &Tree{root: root, selection: s, crossesMounts: len(s.Files) > 0}, nil
}

// includes reports whether a walk that has reached the directory of file reports file.
func (s Selection) includes(file string) bool {
	if slices.Contains(s.Except, file) {
		return false
	}
	leadsTo := func(selected string) bool { return strings.HasPrefix(selected+"/", file+"/") }
	return len(s.Files) == 0 || slices.ContainsFunc(s.Files, leadsTo)
}
