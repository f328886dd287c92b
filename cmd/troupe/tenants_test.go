package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/messages"
)

// The user ann has permissions only in the namespace default. No output or error may reveal whether the namespace other
// and its objects exist. The test compares her outputs before and after they are created, with ages removed. pod
// (troupe_test.go) is the manifest of the pod "one".
func TestATenantsOutputDoesNotDependOnAnotherNamespace(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, nil)
	run := func(stdin, line string) result { return troupe(t, s.Socket, stdin, strings.Fields(line)...) }
	run("", "create role ann --verb get,list --resource pods,persistentvolumeclaims").has(t)
	run("", "create rolebinding ann --role ann --user ann").has(t)
	run(pod, "create -f -").has(t)
	run("", "history pods --as ann").has(t, "created")

	conn, err := grpc.NewClient("unix://"+s.Socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ages := regexp.MustCompile(` *\b(\d+m)?\d+[sm]\b *`)
	outputs := func() (all []string) {
		for _, line := range []string{
			"history pods", "history pod/one -n other", "trace pod/one -n other", "why pod/one -n other",
			"why --from one --to one.other:80", "top pod one -n other", "volume ls", "volume ls -n other",
		} {
			r := run("", line+" --as ann")
			all = append(all, ages.ReplaceAllString(r.out+r.err, " "))
		}
		// The dashboard requests the changes of all namespaces.
		page, err := messages.NewHistoryClient(conn).ListChanges(metadata.AppendToOutgoingContext(t.Context(), "impersonate-user", "ann"), &messages.ListChanges{Limit: 1})
		if err != nil {
			t.Fatal(err)
		}
		return append(all, page.String())
	}
	without := outputs()
	run("", "create namespace other").has(t)
	run(pod, "create -n other -f -").has(t)
	run("", "expose -n other pod one --port 80").has(t)
	if d := cmp.Diff(without, outputs()); d != "" {
		t.Error(d)
	}
}
