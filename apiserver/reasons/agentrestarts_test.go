package reasons_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

// Spec.Restarting lists the nodes whose agents restart to turn IPv6 on. n1 is the leader of three servers, which
// JournalAnnotation marks as Raft members, and each case changes n3. Waiting for n3's upgrade is normal. With n3 down,
// the restart would lose quorum, which needs an administrator. flatten joins the texts of an explanation, and
// problemSummary (nodes_test.go) lists the codes of the cluster's problems.
func TestWhyAnAgentDoesNotRestart(t *testing.T) {
	network := &troupev1.ClusterNetwork{
		TypeMeta:   metav1.TypeMeta{APIVersion: troupev1.GroupVersion.String(), Kind: "ClusterNetwork"},
		ObjectMeta: meta("", troupev1.ClusterNetworkName),
	}
	network.Spec.Restarting = []string{"n1"}
	server := func(name string) *corev1.Node {
		n := workingNode(name)
		n.Annotations = map[string]string{api.JournalAnnotation: name}
		return n
	}
	for _, c := range []struct {
		change    func(*corev1.Node)
		text      string
		isProblem bool
	}{
		{func(*corev1.Node) {}, "turning IPv6 on is in progress", false},
		{func(n *corev1.Node) { n.Annotations[liveness.UpgradeAnnotation] = "1m" }, "until an upgrade has finished on node n3", false},
		{func(n *corev1.Node) { n.Status.Conditions[0].Status = corev1.ConditionUnknown }, "quorum while server n3 is down", true},
	} {
		other := server("n3")
		c.change(other)
		s := serveNodes(t, "n1", nil, network, server("n1"), server("n2"), other)
		r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: "nodes", Name: "n1"})
		if got := problemSummary(t, s); err != nil || !strings.Contains(flatten(r), c.text) || strings.Contains(got, "AgentRestart") != c.isProblem {
			t.Errorf("%s: %v, %v, problems %q", c.text, r, err, got)
		}
	}
}
