package notifications

import (
	"testing"

	"github.com/troupe-sh/troupe/api/troupev1"
)

// A notification suggests a command for the reader to paste into a shell. Special characters in a name become octal
// escapes in Bash's $'…' quoting: \073 is a semicolon, \012 a newline and \140 a backtick.
func TestWhyCommandQuotesNames(t *testing.T) {
	for object, want := range map[troupev1.Reference]string{
		{Resource: "pods", Namespace: "shop", Name: "web-1"}:   `troupe why pods/web-1 -n shop`,
		{Resource: "roles", Namespace: "shop", Name: "a;b\nc"}: `troupe why $'roles/a\073b\012c' -n shop`,
		{Resource: "clusterroles", Name: "`a`"}:                `troupe why $'clusterroles/\140a\140'`,
	} {
		if got := whyCommand(incident{Object: object}); got != want {
			t.Errorf("the command is %s, want %s", got, want)
		}
	}
}
