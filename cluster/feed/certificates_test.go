package feed_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// A feed is the stream of objects that a server sends to one worker node. The fixtures are in remote_test.go: h is the
// committed state, s a server, and m the worker n1. publish passes changes of h to the server, and m.Hub() is the
// worker's replica.

func trustBundle(name string) *certificatesv1.ClusterTrustBundle {
	return &certificatesv1.ClusterTrustBundle{ObjectMeta: metav1.ObjectMeta{Name: name}}
}

func certificateRequest(name string, node types.NodeName, pod types.UID) *certificatesv1.PodCertificateRequest {
	return &certificatesv1.PodCertificateRequest{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, OwnerReferences: []metav1.OwnerReference{{UID: pod}}},
		Spec:       certificatesv1.PodCertificateRequestSpec{NodeName: node},
	}
}

func TestANodeSeesTrustBundlesAndOnlyItsOwnCertificateRequests(t *testing.T) {
	h := newHistory(t)
	h.set(node("n1", ""), trustBundle("a"), certificateRequest("mine", "n1", "p"), certificateRequest("other", "n2", "q"))
	s := h.serve("s1", bookmarkInterval)
	m := follow(t, "n1", t.TempDir(), s)
	expect := func(want ...string) {
		t.Helper()
		publish(h, s)
		must.Eventually(t, time.Minute, "the node has caught up", func() bool { return m.Status().At == feed.Position{Epoch: h.state.Epoch(), Seq: h.state.Seq()} })
		var got []string
		for _, r := range slices.Concat(m.Hub().List(api.ClusterTrustBundles, ""), m.Hub().List(api.PodCertificateRequests, "")) {
			got = append(got, r.Key.Name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("the node has %v, want %v", got, want)
		}
	}
	expect("a", "mine")
	h.set(trustBundle("b"), certificateRequest("neighbour", "n1", "r"), certificateRequest("later", "n2", "q"))
	h.remove(trustBundle("a"))
	expect("b", "mine", "neighbour")

	p := pod("p", "n1")
	p.UID = "p"
	// A pod's sources are the objects that its volumes need.
	expectSources := func(want ...string) {
		t.Helper()
		found, err := feed.FromHub(m.Hub(), "n1").Sources(p)
		got := slices.AppendSeq(slices.Collect(maps.Keys(found.TrustBundles)), maps.Keys(found.CertificateRequests))
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("the pod's sources are %v, %v; want %v", got, err, want)
		}
	}
	expectSources()
	p.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{
		{ClusterTrustBundle: &corev1.ClusterTrustBundleProjection{}}, {PodCertificate: &corev1.PodCertificateProjection{}},
	}}}}}
	// The request "neighbour" is on this node too, but belongs to pod r.
	expectSources("b", "mine")
}

// An agent names the view version, that is, the set of kinds that it understands. Version 6 predates these two.
func TestAnOlderAgentGetsNoCertificateKinds(t *testing.T) {
	h := newHistory(t)
	h.set(node("n1", ""), trustBundle("a"), certificateRequest("mine", "n1", "p"))
	conn, err := h.serve("s1", bookmarkInterval).dial("n1")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	stream, err := messages.NewFeedsClient(conn).FollowFeed(metadata.AppendToOutgoingContext(t.Context(), "troupe-feed-view", "6"), &messages.FollowFeed{Node: "n1"})
	if err != nil {
		t.Fatal(err)
	}
	if base, err := stream.Recv(); err != nil || len(base.GetChanges()) != 1 {
		t.Errorf("the initial snapshot has %v, %v; want only the Node", base.GetChanges(), err)
	}
}
