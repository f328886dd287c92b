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
	if !strings.HasPrefix(name, RecordPrefix) {
		return false
	}
	var record struct {
		Revoked time.Time `json:"revoked"`
	}
	err := json.Unmarshal(data[RecordField], &record)
	return err == nil && !record.Revoked.IsZero()
}
