// Package dirwalk walks directories that pods fill, in memory that does not grow with the number of files.
package dirwalk

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// batchSize is how many entries are held for each open directory.
const batchSize = 32

// Unsorted is like [filepath.WalkDir], but visits entries in the file system's order. visit can return [fs.SkipDir]
// for a directory. Any other error stops the walk and is returned.
func Unsorted(root string, visit fs.WalkDirFunc) error {
	info, err := os.Lstat(root)
	if err != nil {
		return visit(root, nil, err)
	}
	return walk(root, fs.FileInfoToDirEntry(info), visit)
}

func walk(path string, e fs.DirEntry, visit fs.WalkDirFunc) error {
	err := visit(path, e, nil)
	if err == nil && e.IsDir() {
		err = walkChildren(path, e, visit)
	}
	if errors.Is(err, fs.SkipDir) {
		return nil
	}
	return err
}

func walkChildren(path string, e fs.DirEntry, visit fs.WalkDirFunc) error {
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return visit(path, e, err)
	}
	defer dir.Close()
	for {
		children, err := dir.ReadDir(batchSize)
		for _, child := range children {
			if err := walk(filepath.Join(path, child.Name()), child, visit); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return visit(path, e, err)
		}
	}
}
