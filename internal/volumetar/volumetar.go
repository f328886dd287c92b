// Package volumetar reads and writes the tar archives of "troupe volume import" and "export".
// It adds what archive/tar lacks: it writes sparse files, reads ACLs, rejects names outside the
// root, and tells a truncated archive from a complete one. The CLI uses it on every platform.
package volumetar

import (
	"fmt"
	"io/fs"
	"strings"
	"time"
)

// Type is the type of an entry.
type Type uint8

// The types of entries.
const (
	File Type = iota
	Directory
	Symlink
	HardLink
	FIFO
	Device // or a socket. Neither is ever written to an archive or extracted.
)

// Entry is a file with its metadata.
type Entry struct {
	Path     string // clean, relative and separated by slashes; "." is the root
	Type     Type
	Mode     uint32 // the 12 permission bits
	UID, GID uint32
	Size     int64 // of a File
	Modified time.Time
	Target   string            // of a Symlink; of a HardLink, the Path of an earlier entry
	Attrs    map[string]string // extended attributes, including ACLs in Linux's encoding
}

// The special bits of [Entry.Mode].
const (
	Setuid = 0o4000
	Setgid = 0o2000
	Sticky = 0o1000
)

// FileMode returns Mode for [os.Chmod].
func (e Entry) FileMode() fs.FileMode {
	mode := fs.FileMode(e.Mode) & fs.ModePerm
	for bit, flag := range specialBits {
		if e.Mode&bit != 0 {
			mode |= flag
		}
	}
	return mode
}

// ModeOf returns the [Entry.Mode] of a file.
func ModeOf(m fs.FileMode) uint32 {
	mode := uint32(m.Perm())
	for bit, flag := range specialBits {
		if m&flag != 0 {
			mode |= bit
		}
	}
	return mode
}

var specialBits = map[uint32]fs.FileMode{Setuid: fs.ModeSetuid, Setgid: fs.ModeSetgid, Sticky: fs.ModeSticky}

const (
	blockSize  = 512
	attrPrefix = "SCHILY.xattr."
	// SELinuxLabel is the one attribute that is never copied: a label belongs to its host.
	SELinuxLabel = "security.selinux"
)

// GNU tar escapes these characters in the names of attributes.
var (
	escapeAttr   = strings.NewReplacer("%", "%25", "=", "%3D")
	unescapeAttr = strings.NewReplacer("%25", "%", "%3D", "=")
)

// Warnings collects what a transfer could not keep, in one line per cause.
type Warnings struct {
	causes []string
	files  map[string]*affected
}

type affected struct {
	first, last string
	count       int
}

// Add records that cause applies to the file at path.
func (w *Warnings) Add(cause, path string) {
	if w.files == nil {
		w.files = map[string]*affected{}
	}
	switch a := w.files[cause]; {
	case a == nil:
		w.causes = append(w.causes, cause)
		w.files[cause] = &affected{first: path, last: path, count: 1}
	case a.last != path:
		a.last = path
		a.count++
	}
}

// Lines returns the warnings in the order of their first occurrence.
func (w *Warnings) Lines() (lines []string) {
	for _, cause := range w.causes {
		a := w.files[cause]
		line := fmt.Sprintf("%s: %q", cause, a.first)
		if a.count > 1 {
			line += fmt.Sprintf(" and %d more", a.count-1)
		}
		lines = append(lines, line)
	}
	return lines
}

const skippedDevices = "device nodes and sockets were skipped"
