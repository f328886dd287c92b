// Package backupkey derives the password of each Kopia repository from the key of its backup location, so that a user
// keeps one key, and a node learns only the passwords that it needs.
package backupkey

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
)

// Derive returns the password of the repository at a path below the location, such as NAMESPACE/NAME. Stored backups
// depend on it, and the manual states it.
func Derive(key, path string) string {
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write([]byte(path))
	return hex.EncodeToString(mac.Sum(nil))
}
