package cluster

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
)

// sudoUser is the user who has started the command through sudo, which usually replaces HOME with root's. The methods
// of a nil *sudoUser do nothing.
type sudoUser struct {
	name     string
	uid, gid int
}

// sudoCaller returns nil unless sudo runs the command for another user.
func sudoCaller() *sudoUser {
	uid, uidErr := strconv.Atoi(os.Getenv("SUDO_UID"))
	gid, gidErr := strconv.Atoi(os.Getenv("SUDO_GID"))
	if uidErr != nil || gidErr != nil || uid == os.Geteuid() {
		return nil
	}
	return &sudoUser{os.Getenv("SUDO_USER"), uid, gid}
}

// missingInOwnDirectory returns file and those of its parents that do not exist yet, if they would be created in a
// directory of u.
func (u *sudoUser) missingInOwnDirectory(file string) (missing []string) {
	if u == nil {
		return nil
	}
	for path := file; path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
			break
		}
		missing = append(missing, path)
	}
	if len(missing) == 0 || ownerOf(filepath.Dir(missing[len(missing)-1])) != u.uid {
		return nil
	}
	return missing
}

func (u *sudoUser) takeOwnership(paths []string) (err error) {
	for _, path := range paths {
		err = errors.Join(err, os.Lchown(path, u.uid, u.gid))
	}
	return err
}

// reportOwner prints whose kubeconfig file is.
func (u *sudoUser) reportOwner(log io.Writer, file string) {
	if u == nil {
		return
	}
	uid := ownerOf(file)
	if uid == u.uid {
		fmt.Fprintf(log, "This kubeconfig belongs to %s, who can use it without sudo.\n", u.name)
		return
	}
	owner := "user " + strconv.Itoa(uid)
	if known, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		owner = known.Username
	}
	fmt.Fprintf(log, "This kubeconfig belongs to %s, not to %s. To write your own, run:\n  sudo env KUBECONFIG=\"$HOME/.kube/config\" troupe kubeconfig --merge\n", owner, u.name)
}
