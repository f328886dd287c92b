//go:build integration

package cluster_test

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const everywhereManifest = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: everywhere}
spec:
  selector: {matchLabels: {app: everywhere}}
  template:
    metadata: {labels: {app: everywhere}}
    spec:
      tolerations: [{operator: Exists}]
      containers: [{name: c, image: troupe-test, imagePullPolicy: IfNotPresent, args: [serve]}]
`

// startWithWitness starts the servers m1 and m2 and the witness m3, with the default timeouts.
func startWithWitness(t *testing.T) (c *fixture, witness *lab.Host) {
	t.Helper()
	c = &fixture{e2e.StartDetectingCluster(t, 2, 0, ""), t}
	witness = c.Host("m3")
	token, notes, code := c.Hosts[0].TryTroupe("", "token", "create", "--role", "witness")
	if code != 0 || !strings.Contains(notes, "holds the cluster's Secrets") {
		t.Fatalf("token create exited with %d: %s", code, notes)
	}
	witness.Options.Flags = append(witness.Options.Flags, "--join", strings.TrimSpace(token))
	witness.Up()
	c.Hosts = append(c.Hosts, witness)
	// Journal is a member's role in the Raft datastore.
	if m := lab.MembersOf(t, witness).Members; len(m) != 3 || m[2].Journal != "voter" || strings.Join(m[2].Roles, ",") != "server,witness" {
		t.Fatalf("the members after the witness is up: %+v", m)
	}
	return c, witness
}

func (c *fixture) awaitLeader(want *lab.Host) {
	c.t.Helper()
	lab.Eventually(c.t, e2e.Timeout, want.Name+" leads", func() error {
		if leader := lab.MembersOf(c.t, want).Leader; leader != want.Name {
			return fmt.Errorf("the leader is %q", leader)
		}
		return nil
	})
}

// A witness is a server that votes in Raft but runs no workloads, not even a DaemonSet that tolerates every taint.
// If it wins an election, it hands the leadership to a main server.
func TestTwoServersAndAWitness(t *testing.T) {
	t.Parallel()
	c, witness := startWithWitness(t)
	first, second := c.Hosts[0], c.Hosts[1]
	// A loaded image is copied to the other servers, except for a witness.
	first.LoadImages("troupe-test")
	first.TroupeIn(everywhereManifest, "apply", "-f", "-")
	lab.Eventually(t, e2e.Timeout, "the DaemonSet is ready on the main servers, and the witness has no ingress", func() error {
		set, err := first.Client().AppsV1().DaemonSets("default").Get(t.Context(), "everywhere", metav1.GetOptions{})
		if err != nil || set.Status.DesiredNumberScheduled != 2 || set.Status.NumberReady != 2 {
			return fmt.Errorf("%+v, %v", set.Status, err)
		}
		node, err := first.Client().CoreV1().Nodes().Get(t.Context(), witness.Name, metav1.GetOptions{})
		if err != nil || !ingressapi.NodeStatusOf(node).Disabled {
			return fmt.Errorf("%v, %v", node.Annotations, err)
		}
		return nil
	})
	if images := witness.Ctr("images", "list", "-q"); strings.Contains(images, "troupe-test") {
		t.Errorf("the witness has a copy of the image: %s", images)
	}
	// "troupe why" explains an object's state. Without arguments, it lists the problems.
	if got := first.Troupe("why", "node", witness.Name); !strings.Contains(got, "is a witness") {
		t.Errorf("why does not name the node's role: %s", got)
	}
	if got := first.Troupe("why"); strings.Contains(got, witness.Name) {
		t.Errorf("the witness is a problem: %s", got)
	}

	// Only the witness has the latest writes, so it must win the election.
	second.End()
	c.awaitLeader(first)
	first.Troupe("create", "configmap", "latest")
	c.Net.Cut(first)
	second.Up()
	c.awaitLeader(second)
	second.Troupe("get", "configmap", "latest")
}
