package volume

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// Cipher encrypts files with the node's key.
type Cipher interface {
	SealFile(name string, plain []byte) []byte
	OpenFile(name string, sealed []byte) ([]byte, error)
}

// The Cipher's names for the files.
const (
	savedTokenName       = "service account token"
	savedCertificateName = "pod certificate"
)

// syncDelay keeps fsync out of a pod's startup.
const syncDelay = time.Second

// SaveTokens keeps an encrypted copy of each pod's tokens and certificates on disk, so that the pod can start after
// a boot without the API. Call it before Setup.
func (v *Volumes) SaveTokens(c Cipher) { v.tokens.cipher, v.certs.cipher = c, c }

// savedTokenPath returns the path of the copy for a source of a projected volume.
func (v *Volumes) savedTokenPath(p *corev1.Pod, vol corev1.Volume, source int) string {
	return filepath.Join(v.dir, string(p.UID), pluginsDir, filePluginDir(vol), vol.Name, "token-"+strconv.Itoa(source))
}

// savedCertificatePath is savedTokenPath for a certificate and its key.
func (v *Volumes) savedCertificatePath(p *corev1.Pod, vol corev1.Volume, source int) string {
	return filepath.Join(v.dir, string(p.UID), pluginsDir, filePluginDir(vol), vol.Name, "certificate-"+strconv.Itoa(source))
}

// save writes an encrypted copy, unless c is nil. It ignores errors: a full disk must not keep a new credential from
// its pod, and the next renewal tries again.
func save(c Cipher, name, path string, plain []byte) {
	if c == nil {
		return
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return
	}
	if err := atomicfile.Write(path, c.SealFile(name, plain), 0o600); err != nil {
		return
	}
	time.AfterFunc(syncDelay, func() {
		if f, err := os.Open(path); err == nil {
			_ = errors.Join(f.Sync(), f.Close(), atomicfile.SyncDir(filepath.Dir(path)))
		}
	})
}

// load returns nil if the copy is missing or damaged.
func load(c Cipher, name, path string) []byte {
	sealed, err := os.ReadFile(path)
	if err != nil || c == nil {
		return nil
	}
	plain, err := c.OpenFile(name, sealed)
	if err != nil {
		return nil
	}
	return plain
}
