package config

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// EditFile applies changes to a configuration file, and returns a function that undoes them.
func EditFile(file string, changes []Change) (restore func() error, err error) {
	target, err := filepath.EvalSymlinks(file)
	if err != nil {
		return nil, err
	}
	info, statErr := os.Stat(target)
	before, readErr := os.ReadFile(target)
	if err := cmp.Or(statErr, readErr); err != nil {
		return nil, err
	}
	after, err := edit(file, before, changes)
	if err != nil {
		return nil, err
	}
	write := func(text []byte) error { return atomicfile.WriteSync(target, text, info.Mode().Perm()) }
	restore = func() error { return write(before) }
	return restore, write(after)
}

// Write replaces file with v.
func (v Values) Write(file string) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return atomicfile.Write(file, text, 0o600)
}
