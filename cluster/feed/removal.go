package feed

import (
	"errors"
	"slices"

	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// clusterUIDHeader accompanies the empty base (snapshot) by which a server reports a node's removal.
const clusterUIDHeader = "troupe-cluster-uid"

var errForeignRemoval = errors.New("the server reports that this node was removed, but its state does not continue this node's; the report is ignored")

// clusterUID is the UID of the kube-system namespace, which is created once in a cluster's
// history; "" if the state has none.
func clusterUID(s *journal.State) string {
	system := journal.GetOrSkip[*corev1.Namespace](s, "", metav1.NamespaceSystem)
	if system == nil {
		return ""
	}
	return string(system.UID)
}

// ConfirmsRemoval reports whether an empty base, sent with header, comes from a successor of the
// node's current state. A server that has started a second cluster knows none of the nodes, and must
// not make them stop their pods. A higher incarnation is an administrator's restore or recovery, which
// may replace the cluster's UID.
func ConfirmsRemoval(current *journal.State, header metadata.MD, base *messages.FeedPart) bool {
	if base.GetIncarnation() != current.Incarnation() {
		return base.GetIncarnation() > current.Incarnation()
	}
	uid := clusterUID(current)
	sameCluster := uid == "" || slices.Contains(header.Get(clusterUIDHeader), uid)
	return base.GetSequence() >= current.Seq() && sameCluster
}
