package advice

import (
	"fmt"
	"strings"
	"time"
)

// MaxCredentialTTL is the longest --ttl of "troupe credential create".
const MaxCredentialTTL = 365 * 24 * time.Hour

// CredentialCommand returns the command that replaces a user's client certificate with an equivalent one.
func CredentialCommand(user string, groups []string, lifetime time.Duration) string {
	words := []string{"troupe credential create", "--user", QuoteUntrusted(user)}
	for _, group := range groups {
		words = append(words, "--group", QuoteUntrusted(csvField(group)))
	}
	ttl := min(max(lifetime.Round(time.Hour), time.Hour), MaxCredentialTTL)
	return fmt.Sprintf("%s --ttl %.0fh FILE", strings.Join(words, " "), ttl.Hours())
}

// csvField keeps --group, which parses its value as CSV, from splitting one name into several groups.
func csvField(name string) string {
	if !strings.ContainsAny(name, ",\"\r\n") {
		return name
	}
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}
