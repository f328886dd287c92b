package pki

import (
	"encoding/json"
	"strings"
	"time"
)

// The name and the field of a Secret in kube-system in which package join records a user's credential.
const (
	RecordPrefix = "troupe-credential-"
	RecordField  = "record.json"
)

// IsRevocation reports whether a Secret in kube-system with this name and data records a revocation.
func IsRevocation(name string, data map[string][]byte) bool {
	var record struct {
		Revoked time.Time `json:"revoked"`
	}
	return strings.HasPrefix(name, RecordPrefix) && json.Unmarshal(data[RecordField], &record) == nil && !record.Revoked.IsZero()
}
