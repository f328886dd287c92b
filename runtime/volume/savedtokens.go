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

const (
	savedTokenName = "service account token" // for the Cipher
	// syncDelay keeps fsync out of a pod's startup.
	syncDelay = time.Second
)

// SaveTokens keeps an encrypted copy of each pod's tokens on disk, so that the pod can start after
// a boot without the API. Call it before Setup.
func (v *Volumes) SaveTokens(c Cipher) { v.tokens.cipher = c }

// savedTokenPath returns the path of the copy for a source of a projected volume.
func (v *Volumes) savedTokenPath(p *corev1.Pod, vol corev1.Volume, source int) string {
	return filepath.Join(v.dir, string(p.UID), pluginsDir, filePluginDir(vol), vol.Name, "token-"+strconv.Itoa(source))
}

// save ignores errors: a full disk must not keep a new token from its pod, and the next renewal tries again.
func (h *tokenCache) save(path, token string) {
	if h.cipher == nil {
		return
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return
	}
	encrypted := h.cipher.SealFile(savedTokenName, []byte(token))
	if err := atomicfile.Write(path, encrypted, 0o600); err != nil {
		return
	}
	time.AfterFunc(syncDelay, func() {
		if f, err := os.Open(path); err == nil {
			_ = errors.Join(f.Sync(), f.Close(), atomicfile.SyncDir(filepath.Dir(path)))
		}
	})
}

// load returns "" if the copy is missing or damaged.
func (h *tokenCache) load(path string) string {
	sealed, err := os.ReadFile(path)
	if err != nil || h.cipher == nil {
		return ""
	}
	token, err := h.cipher.OpenFile(savedTokenName, sealed)
	if err != nil {
		return ""
	}
	return string(token)
}
