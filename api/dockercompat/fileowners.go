package dockercompat

import (
	"fmt"
	"strings"
)

// FileOwnersAnnotation of a pod lists VOLUME=UID:GID:MODE for the files of secret and configMap volumes. It includes
// the mode, so that a node that ignores the owner keeps the files readable.
const FileOwnersAnnotation = "troupe.sh/file-owners"

// FileOwner is an entry of [FileOwnersAnnotation].
type FileOwner struct {
	Volume   string
	UID, GID int32
	Mode     int32
}

// String returns the entry's text.
func (o FileOwner) String() string {
	return fmt.Sprintf("%s=%d:%d:%04o", o.Volume, o.UID, o.GID, o.Mode)
}

// ParseFileOwner is the inverse of [FileOwner.String].
func ParseFileOwner(entry string) (o FileOwner, valid bool) {
	var numbers string
	o.Volume, numbers, _ = strings.Cut(entry, "=")
	_, err := fmt.Sscanf(numbers+"\n", "%d:%d:%o\n", &o.UID, &o.GID, &o.Mode)
	return o, err == nil && min(o.UID, o.GID, o.Mode) >= 0 && o.Mode <= 0o777
}
