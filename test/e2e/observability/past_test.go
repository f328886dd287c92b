//go:build integration

package observability_test

import (
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/lab"
)

// checkPastWithView runs "troupe get --at" as a user with view in the namespace team, which did not exist at
// beforeTeam. --at reads objects as they were at a past time, and needs the same permissions as a current read. The
// caller (mistakes_test.go) has created settings, web, crash, quota and the Secret token there. secretWord names
// another team's namespace and pod. sees expects the texts in the command's output.
func checkPastWithView(t *testing.T, h *lab.Host, viewer teamUser, beforeTeam time.Time) {
	at := func(when time.Time) string { return " --at " + when.UTC().Format(time.RFC3339Nano) }
	h.Troupe("create", "configmap", "retired", "--from-literal=colour=green")
	then := at(time.Now())
	h.Troupe("delete", "configmap", "retired")

	viewer.sees(t, "get configmap retired -o jsonpath={.data.colour}"+then, "green")
	viewer.sees(t, "get configmaps"+then, "retired", "settings")
	viewer.sees(t, "get pods -l app=web"+then, "web")
	viewer.sees(t, "get all"+then, "pod/crash", "service/web", "deployment.apps/quota")
	viewer.sees(t, "get namespace team"+then, "team Active")
	for _, args := range []string{
		"get secrets", "get secret token", "get nodes", "get namespaces", "get pods -A",
		"get pods -n " + secretWord, "get pod " + secretWord + " -n " + secretWord, "get namespace " + secretWord,
	} {
		viewer.isDenied(t, args+then)
	}
	if out, code := viewer.run(t, "get pods"+at(beforeTeam)); code == 0 || !strings.Contains(out, "specify a later time") {
		t.Errorf("a time before the namespace existed: exit code %d: %s", code, out)
	}
}
