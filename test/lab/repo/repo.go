// Package repo finds the files of this repository, so that a test does not depend on the depth of its directory.
// It imports only the standard library.
package repo

import (
	"fmt"
	"os"
	"path/filepath"
)

// Root returns the repository's root: the nearest directory with a go.mod, at or above the working directory.
func Root() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for d := dir; ; d = filepath.Dir(d) {
		if _, err := os.Stat(filepath.Join(d, "go.mod")); err == nil {
			return d, nil
		}
		if d == filepath.Dir(d) {
			return "", fmt.Errorf("%s is not in the repository", dir)
		}
	}
}

// Path returns the absolute form of name, which is relative to [Root]. It panics outside the repository.
func Path(name string) string {
	root, err := Root()
	if err != nil {
		panic(err)
	}
	return filepath.Join(root, name)
}
