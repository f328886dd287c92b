//go:build integration && long

package faults_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// tokenReporter copies its token to a directory of the host, which the test can read without the API.
const tokenReporter = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: reporter}
spec:
  selector: {matchLabels: {app: reporter}}
  template:
    metadata: {labels: {app: reporter}}
    spec:
      terminationGracePeriodSeconds: 0
      volumes: [{name: out, hostPath: {path: %q}}]
      containers:
      - name: c
        image: busybox
        imagePullPolicy: Never
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        volumeMounts: [{name: out, mountPath: /out}]
        command: [sh, -c, "while :; do cat /var/run/secrets/kubernetes.io/serviceaccount/token >/out/$NODE; sleep 1; done"]
`

// After a power cut, only one of three servers and the worker return. Without quorum they get no new
// ServiceAccount tokens, so their pods must start with the saved ones, which are renewed once quorum is back.
func TestPodsStartAfterABootWithoutQuorum(t *testing.T) {
	t.Parallel()
	// nodes[:3] are the servers, and nodes[3] is the worker. CutPower discards a node's unsynced data and leaves it
	// off.
	s, out := start(t, 3, 1), t.TempDir()
	s.nodes[0].TroupeIn(fmt.Sprintf(tokenReporter, out), "apply", "-f", "-")
	e2e.WaitReady(t, s.nodes[0].Host, "reporter", len(s.nodes))
	// awaitToken waits until the pod on n reports a token that differs from other.
	awaitToken := func(n *node, other string) (token string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "the pod on "+n.Name+" reports a token", func() error {
			text, err := os.ReadFile(filepath.Join(out, n.Name))
			if token = string(text); err == nil && (token == "" || token == other) {
				return errors.New("it has no new token")
			}
			return err
		})
		return token
	}
	minority := []*node{s.nodes[0], s.nodes[3]}
	before := map[*node]string{}
	for _, n := range minority {
		before[n] = awaitToken(n, "")
		must.Succeed(t, exec.Command("sync", "--file-system", n.Data).Run())
	}
	for _, n := range s.nodes {
		n.disk.CutPower(n.Host)
	}
	for _, n := range minority {
		must.Succeed(t, os.Remove(filepath.Join(out, n.Name)))
		n.TryUp("--wait=20s") // the node cannot become Ready
	}
	for _, n := range minority {
		if awaitToken(n, "") != before[n] {
			t.Errorf("the pod on %s did not start with its last token", n.Name)
		}
	}
	// The clock check must work without quorum too. The worker can reach only one other node.
	awaitClockComparison(t, s.nodes[3])

	s.startAll(s.nodes[1:3])
	for _, n := range minority {
		awaitToken(n, before[n])
	}
	s.verify("the return of quorum")
}

// awaitClockComparison sends the query of "troupe doctor" until n has read the clock of one node and found no skew.
func awaitClockComparison(t *testing.T, n *node) {
	conn, err := grpc.NewClient("unix:"+n.Socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must.Succeed(t, err)
	defer conn.Close()
	lab.Eventually(t, e2e.Timeout, n.Name+" compares its clock", func() error {
		r, err := messages.NewWhyClient(conn).AskActor(e2e.RequestContext(t), &messages.AskActor{Path: why.Clock})
		if err == nil && (!strings.Contains(r.Text, "1 node") || len(r.Causes) > 0) {
			return fmt.Errorf("it reports %v", r)
		}
		return err
	})
}
