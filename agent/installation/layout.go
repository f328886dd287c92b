// Package installation finds out how the agent's programs were installed, and manages the releases
// of a node that install.sh has set up:
//
//	PREFIX/bin/trouped                     a link to PREFIX/lib/troupe/current/bin/trouped
//	PREFIX/lib/troupe/current              a link to releases/NAME
//	PREFIX/lib/troupe/releases/NAME/       an unpacked archive, with its checksum in archive.sha256
//
// Agents of different versions share this layout with each other and with deploy/install.sh.
package installation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

const (
	currentLink  = "current"
	releasesDir  = "releases"
	checksumFile = "archive.sha256"
)

// Root is the directory PREFIX/lib/troupe.
type Root string

// Release is the directory of one release.
type Release string

// Running returns the release of this process. ok is false unless install.sh has installed it.
func Running() (_ Release, ok bool) {
	self, err := os.Executable()
	if err != nil {
		return "", false
	}
	return releaseOf(self)
}

func releaseOf(executable string) (_ Release, ok bool) {
	bin := filepath.Dir(executable)
	r := Release(filepath.Dir(bin))
	if filepath.Base(bin) != "bin" || filepath.Base(filepath.Dir(string(r))) != releasesDir {
		return "", false
	}
	_, err := r.Root().Current()
	return r, err == nil
}

// Lasting returns a path of one of Troupe's programs that stays valid after upgrades, for records
// that outlive this agent. The program at that path can be of another version than the agent.
func Lasting(name string) (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	if r, ok := releaseOf(self); ok {
		return filepath.Join(string(r.Root()), currentLink, "bin", name), nil
	}
	return filepath.Join(filepath.Dir(self), name), nil
}

// NextAgent returns the program that restarts this agent.
func NextAgent() (string, error) {
	if _, ok := Running(); ok {
		return Lasting("trouped")
	}
	return os.Executable()
}

// Root returns the installation that r belongs to.
func (r Release) Root() Root { return Root(filepath.Dir(filepath.Dir(string(r)))) }

// Agent returns the path of the release's trouped.
func (r Release) Agent() string { return filepath.Join(string(r), "bin", "trouped") }

// Archive returns the checksum of the archive that r was unpacked from, or "" if that is not known.
func (r Release) Archive() string {
	if r == "" {
		return ""
	}
	text, _ := os.ReadFile(filepath.Join(string(r), checksumFile)) // missing if the programs were downloaded from a server
	return strings.TrimSpace(string(text))
}

// Current returns the release that starts by default.
func (root Root) Current() (Release, error) {
	target, err := os.Readlink(filepath.Join(string(root), currentLink))
	if err != nil {
		return "", err
	}
	return root.release(filepath.Base(target)), nil
}

func (root Root) release(name string) Release {
	return Release(filepath.Join(string(root), releasesDir, name))
}

// Others returns the complete releases except those in keep.
func (root Root) Others(keep ...Release) ([]Release, error) {
	entries, err := os.ReadDir(filepath.Join(string(root), releasesDir))
	var others []Release
	for _, e := range entries {
		incomplete := strings.HasPrefix(e.Name(), ".") // such as stagingDir
		if r := root.release(e.Name()); !incomplete && !slices.Contains(keep, r) {
			others = append(others, r)
		}
	}
	return others, err
}

// Prune deletes the releases except those in keep.
func (root Root) Prune(keep ...Release) error {
	others, err := root.Others(keep...)
	for _, r := range others {
		// Without the checksum, a partly deleted release cannot be selected.
		if removeErr := os.Remove(filepath.Join(string(r), checksumFile)); removeErr != nil && !errors.Is(removeErr, fs.ErrNotExist) {
			return removeErr
		}
		err = errors.Join(err, os.RemoveAll(string(r)))
	}
	return err
}

// MakeCurrent atomically points the link at r.
func (r Release) MakeCurrent() error {
	root := string(r.Root())
	next := filepath.Join(root, currentLink+".new")
	if err := os.Remove(next); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Symlink(filepath.Join(releasesDir, filepath.Base(string(r))), next); err != nil {
		return err
	}
	if err := os.Rename(next, filepath.Join(root, currentLink)); err != nil {
		return err
	}
	return atomicfile.SyncDir(root)
}

// Refresh has the release's install.sh update the files outside the release: the links in
// PREFIX/bin, the systemd unit, the shell completions and the manual.
func (r Release) Refresh(ctx context.Context) error {
	prefix := filepath.Dir(filepath.Dir(string(r.Root())))
	c := exec.CommandContext(ctx, "sh", filepath.Join(string(r), "install.sh"), "--prefix", prefix, "--refresh")
	if out, err := c.CombinedOutput(); err != nil {
		cause, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
		return fmt.Errorf("the links, the systemd unit or the manual were not updated (%s): correct that, and run on the node: %s", cmp.Or(cause, err.Error()), strings.Join(c.Args, " "))
	}
	return nil
}
