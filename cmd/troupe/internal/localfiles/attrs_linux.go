package localfiles

import (
	"errors"
	"io/fs"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/volumetar"
)

// metadataWarning describes the metadata that Scan cannot read on this platform. It is empty on Linux.
const metadataWarning = ""

// attrMax is the kernel's limit for an attribute, and for the list of their names.
const attrMax = 64 << 10

// readAttrs returns a file's extended attributes, except its SELinux label. It follows no symbolic link.
func readAttrs(path string) (map[string]string, error) {
	if n, err := unix.Llistxattr(path, nil); n == 0 || errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	buffer := make([]byte, attrMax)
	attrs := map[string]string{}
	n, err := unix.Llistxattr(path, buffer)
	if err != nil {
		return nil, &fs.PathError{Op: "list the attributes of", Path: path, Err: err}
	}
	for name := range strings.SplitSeq(string(buffer[:n]), "\x00") {
		if name == "" || name == volumetar.SELinuxLabel {
			continue
		}
		n, err := unix.Lgetxattr(path, name, buffer)
		if err != nil {
			return nil, &fs.PathError{Op: "read the attribute " + name + " of", Path: path, Err: err}
		}
		attrs[name] = string(buffer[:n])
	}
	return attrs, nil
}

func writeAttrs(path string, attrs map[string]string) (err error) {
	for name, value := range attrs {
		err = errors.Join(err, unix.Lsetxattr(path, name, []byte(value), 0))
	}
	return err
}
