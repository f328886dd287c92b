package join

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// A witness is a server that votes in Raft but runs no workloads; the others are main servers. w is a cluster of one
// server (join_test.go).

func TestAWitnessJoinsAsAServer(t *testing.T) {
	w := newWorld(t)
	var servers []string
	for name, role := range map[string]pki.Role{"main": pki.RoleServer, "third": pki.RoleWitness} {
		o := w.joinOptions(t, name, w.token(t, role))
		if err := Join(t.Context(), o); err != nil {
			t.Fatal(err)
		}
		w.setReady(t, name, corev1.ConditionTrue)
		n, want := w.node(t, name), role == pki.RoleWitness
		tainted := slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == witness.Taint })
		if !o.Store.Identity().Server || witness.Is(n) != want || tainted != want || metav1.HasLabel(n.ObjectMeta, corev1.LabelNodeExcludeBalancers) != want {
			t.Errorf("role %s: got %v with the Node %v; want a server, with the witness taint and labels: %t", role, o.Store.Identity(), n, want)
		}
		servers = append(servers, n.Annotations[api.JournalAnnotation])
	}
	w.srv.config.Servers = func() []string { return servers }
	// The argument true is force, which must not override this check.
	mayLeave := func(name string) error {
		return (&nodeRemoval{server: w.srv, node: api.Key{Resource: "nodes", Name: name}}).checkCanLeave(true)
	}
	if err := mayLeave("main"); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "not a witness") {
		t.Errorf("the last main server leaves: %v, want FailedPrecondition", err)
	}
	if err := mayLeave("third"); err != nil {
		t.Errorf("the witness leaves: %v", err)
	}
}

// The node "old" declares another feature, but not the support for witnesses.
func TestAWitnessTokenWaitsForEveryNode(t *testing.T) {
	w := newWorld(t)
	w.joinWorker(t, "old")
	n := w.node(t, "old").DeepCopy()
	n.Status.NodeInfo.KubeletVersion, n.Status.DeclaredFeatures = "v1.36.8+troupe.v0.1.0", []string{string(features.ScaleToZero)}
	w.reg.Change(command.Change{Op: command.Status, Key: api.KeyOf(n), Object: n, UID: n.UID})
	// A lifetime of 0 selects the default.
	_, _, err := w.srv.NewToken(t.Context(), pki.RoleWitness, 0, command.Author{User: "admin"})
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "node old does not support witnesses") || len(w.tokens()) > 0 {
		t.Errorf("got %v and the tokens %v, want FailedPrecondition naming the old node, and no token", err, w.tokens())
	}
}

// A recovered server enrols with a new machine ID and no token, and must stay a witness. The same machine ID with the
// server role means that it has joined with a server token.
func TestOnlyATokenChangesTheRoleOfAWitness(t *testing.T) {
	n := &corev1.Node{}
	setIdentityAndRole(n, "first", pki.RoleWitness)
	if setIdentityAndRole(n, "recovered", pki.RoleServer); !witness.Is(n) {
		t.Error("a witness with a new key has become a main server")
	}
	if setIdentityAndRole(n, "recovered", pki.RoleServer); witness.Is(n) || len(n.Spec.Taints) > 0 {
		t.Errorf("after a join with a server's token: %v, want a main server without taints", n)
	}
}
