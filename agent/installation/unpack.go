package installation

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// Limits of an unpacked release, several times the size of a real one.
const (
	maxBytes   = 2 << 30
	maxEntries = 10_000
)

// stagingDir is where an archive is unpacked until it is complete.
const stagingDir = ".staging"

// releaseName matches the archive's only top-level directory.
var releaseName = regexp.MustCompile(`^troupe_([0-9][0-9A-Za-z.+~-]{0,99})_linux_[a-z0-9]+$`)

// Archive identifies a release's tar.gz archive.
type Archive struct {
	Checksum string // SHA-256, in hexadecimal
	Name     string // if set, the file name, which the top-level directory must match
}

// Unpack adds the release in an archive to the installation, after it has verified the checksum. The
// result is on disk. guard receives the content while it is stored and again while it is unpacked, and can
// stop both with an error. Calls must not overlap.
func (root Root) Unpack(content io.Reader, want Archive, guard io.Writer) (Release, error) {
	staging := string(root.release(stagingDir))
	if err := os.RemoveAll(staging); err != nil { // of an agent that was killed
		return "", err
	}
	if err := os.Mkdir(staging, 0o755); err != nil {
		return "", err
	}
	defer os.RemoveAll(staging)
	stored, err := os.CreateTemp(staging, "")
	if err != nil {
		return "", err
	}
	defer stored.Close()
	if err := os.Remove(stored.Name()); err != nil { // it is no part of the release
		return "", err
	}
	hash := sha256.New()
	size, err := io.Copy(io.MultiWriter(guard, hash, stored), io.LimitReader(content, maxBytes))
	if err != nil {
		return "", fmt.Errorf("store the archive in %s: %w", filepath.Dir(staging), err)
	}
	checksum := hex.EncodeToString(hash.Sum(nil))
	if checksum != want.Checksum {
		return "", fmt.Errorf("the archive arrived with the checksum %s instead of %s", checksum, want.Checksum)
	}
	version, err := extract(bufio.NewReader(io.TeeReader(io.NewSectionReader(stored, 0, size), guard)), want.Name, staging)
	if err != nil {
		return "", fmt.Errorf("unpack the archive in %s: %w", filepath.Dir(staging), err)
	}
	if err := os.WriteFile(filepath.Join(staging, checksumFile), []byte(checksum+"\n"), 0o644); err != nil {
		return "", err
	}
	if err := syncTree(staging); err != nil {
		return "", err
	}
	r := root.release(version + "-" + checksum[:12])
	if err := os.Rename(staging, string(r)); err != nil {
		return "", err
	}
	return r, atomicfile.SyncDir(filepath.Dir(staging))
}

// extract writes the content of the archive's top-level directory to dir, and returns the version in its name.
func extract(archive io.Reader, fileName, dir string) (version string, err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return "", err
	}
	defer root.Close()
	plain, err := gzip.NewReader(archive)
	if err != nil {
		return "", err
	}
	entries := tar.NewReader(plain)
	bytesLeft := int64(maxBytes)
	for count := 0; ; count++ {
		entry, err := entries.Next()
		if errors.Is(err, io.EOF) && count > 0 {
			return version, nil
		}
		if err != nil {
			return "", err
		}
		top, name, _ := strings.Cut(path.Clean(entry.Name), "/")
		match := releaseName.FindStringSubmatch(top)
		if match == nil || version != "" && match[1] != version {
			return "", fmt.Errorf("%q is not in the directory troupe_VERSION_linux_ARCH", entry.Name)
		}
		if fileName != "" && fileName != top+".tar.gz" {
			return "", fmt.Errorf("it is named %s, but contains %s", fileName, top)
		}
		version = match[1]
		bytesLeft -= entry.Size
		if bytesLeft < 0 || count >= maxEntries {
			return "", fmt.Errorf("it has more than %d entries or %d GiB", maxEntries, maxBytes>>30)
		}
		switch entry.Typeflag {
		case tar.TypeDir: // writeFile creates the directories
		case tar.TypeReg:
			if err := writeFile(root, name, entry.FileInfo().Mode(), entries); err != nil {
				return "", err
			}
		default:
			return "", fmt.Errorf("%q is neither a file nor a directory", entry.Name)
		}
	}
}

// writeFile takes only the executable bit from mode. Some programs run as nobody, so all can read the file.
func writeFile(root *os.Root, name string, mode fs.FileMode, content io.Reader) error {
	if err := root.MkdirAll(path.Dir(name), 0o755); err != nil {
		return err
	}
	perm := fs.FileMode(0o644)
	if mode&0o100 != 0 {
		perm = 0o755
	}
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return errors.Join(err, f.Close())
}

func syncTree(dir string) error {
	return filepath.WalkDir(dir, func(name string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		return errors.Join(f.Sync(), f.Close())
	})
}
