package volume

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

// fileOwnerOf returns a volume's entry in [dockercompat.FileOwnersAnnotation].
func fileOwnerOf(p *corev1.Pod, volume string) (dockercompat.FileOwner, bool) {
	for _, entry := range dockercompat.Split(p.Annotations[dockercompat.FileOwnersAnnotation]) {
		if owner, valid := dockercompat.ParseFileOwner(entry); valid && owner.Volume == volume {
			return owner, true
		}
	}
	return dockercompat.FileOwner{}, false
}

// setOwner changes the owner and mode of the files in dir, which no container can write to.
func setOwner(dir string, files Payload, owner dockercompat.FileOwner) error {
	for name := range files {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.Lchown(file, int(owner.UID), int(owner.GID)), os.Chmod(file, fs.FileMode(owner.Mode))); err != nil {
			return err
		}
	}
	return nil
}
