package project

import (
	"io/fs"
	"os"
)

// Disk reads the files that a project mounts from this host.
type Disk struct{}

// Stat calls [os.Stat].
func (Disk) Stat(path string) (fs.FileInfo, error) { return os.Stat(path) }

// ReadFile calls [os.ReadFile].
func (Disk) ReadFile(path string) ([]byte, error) { return os.ReadFile(path) }
