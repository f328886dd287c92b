package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// ensureHostPath checks the type of a hostPath volume, and creates a missing path if the type allows that.
func ensureHostPath(path string, kind *corev1.HostPathType) error {
	want := ptr.Deref(kind, corev1.HostPathUnset)
	st, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		switch want {
		case corev1.HostPathUnset, corev1.HostPathDirectoryOrCreate:
			return os.MkdirAll(path, 0o755)
		case corev1.HostPathFileOrCreate:
			f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o644)
			if err != nil {
				return fmt.Errorf("%w: FileOrCreate does not create the parent directory", err)
			}
			return f.Close()
		}
	} else if err != nil {
		return err
	}
	is := func(t fs.FileMode) bool { return st != nil && st.Mode().Type() == t }
	wrong := func(what string) error {
		advice := ""
		if st == nil && (want == corev1.HostPathDirectory || want == corev1.HostPathFile) {
			advice = ": it is missing on the node, so restore it or mount its disk, or create it to start without its data"
		}
		return fmt.Errorf("hostPath type check failed: %s is not %s%s", path, what, advice)
	}
	switch want {
	case corev1.HostPathUnset:
		return nil
	case corev1.HostPathDirectoryOrCreate, corev1.HostPathDirectory:
		if !is(fs.ModeDir) {
			return wrong("a directory")
		}
	case corev1.HostPathFileOrCreate, corev1.HostPathFile:
		if !is(0) { // a regular file has no type bits
			return wrong("a file")
		}
	case corev1.HostPathSocket:
		if !is(fs.ModeSocket) {
			return wrong("a socket file")
		}
	case corev1.HostPathCharDev:
		if !is(fs.ModeDevice | fs.ModeCharDevice) {
			return wrong("a character device")
		}
	case corev1.HostPathBlockDev:
		if !is(fs.ModeDevice) {
			return wrong("a block device")
		}
	default:
		return fmt.Errorf("%s is an invalid volume type", want)
	}
	return nil
}
