package kubectl

import (
	"fmt"
	"io"
	"regexp"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api/migration"
)

// hints are appended to those errors of kubectl that they match.
var hints = []struct {
	match *regexp.Regexp
	hint  string
}{
	{regexp.MustCompile(`the server doesn't have a resource type ".*?"`), ` ("troupe api-resources" lists the resource types)`},
	{regexp.MustCompile(`failed to create autoscaling/v2 HPA and .*`), ` (add -v=1 to see why the autoscaling/v2 request failed)`},
	{regexp.MustCompile(`no current context is set`), ` in the kubeconfig; to set troupe's own namespace, use -n or TROUPE_NAMESPACE`},
}

// noAgentPrefix matches what client-go puts before connection.NoAgentError on the same line, such as a
// placeholder URL.
var noAgentPrefix = regexp.MustCompile(`(?m)^.*?(no agent answers at )`)

// FatalHandler returns the handler for a failed kubectl command: it prints the error and exits.
func FatalHandler(out io.Writer, exit func(int)) func(string, int) {
	return func(msg string, code int) {
		if msg != "" {
			fmt.Fprintln(out, strings.TrimSuffix(adaptError(msg), "\n"))
		}
		exit(code)
	}
}

// adaptError puts troupe's name and hints into an error of kubectl, and keeps its cause.
func adaptError(msg string) string {
	msg = noAgentPrefix.ReplaceAllString(msg, "error: $1")
	msg = strings.ReplaceAll(msg, "'kubectl ", "'troupe ")
	for _, h := range hints {
		msg = h.match.ReplaceAllString(msg, "${0}"+h.hint)
	}
	return unknownKind.ReplaceAllStringFunc(msg, addRemedy)
}

// unknownKind matches the error about a kind that the cluster does not serve, with kubectl's general advice.
var unknownKind = regexp.MustCompile(`(no matches for kind "(\w+)" in version "([^"]+)")(?:\nensure CRDs are installed first)?`)

// addRemedy replaces the general advice in a match of unknownKind if the kind is well known.
func addRemedy(match string) string {
	m := unknownKind.FindStringSubmatch(match) // 1: the error without advice, 2: kind, 3: apiVersion
	if remedy := migration.Remedy(schema.FromAPIVersionAndKind(m[3], m[2]).GroupKind()); remedy != "" {
		return m[1] + ": " + remedy
	}
	return match
}
