package reasons

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/messages"
)

// explainCluster serves "troupe why" for the cluster as a whole. Only administrators can request it.
func (s *Server) explainCluster(ctx context.Context) (*messages.Reason, error) {
	ctx, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	q := s.newInquiry(ctx)
	defer q.close()
	if !q.viewer.Unrestricted() {
		return nil, status.Error(codes.PermissionDenied, "explaining the cluster requires the ClusterRole cluster-admin and a connection to a server node")
	}
	return q.explain(ctx, problem.Cluster), nil
}

// diagnoseCluster returns the reason of the cluster as a whole. Each of its causes is a separate
// problem, which the cause's name identifies.
func (q *inquiry) diagnoseCluster(ctx context.Context) *messages.Reason {
	r := why.Of(problem.Cluster.Name, why.Done("has no known problem"))
	causes := q.observedFailures(ctx, problem.Cluster)
	if q.deps.Leader() != "" {
		q.resolveNodes(ctx, causes)
		causes = append(causes, q.failingWebhooks(ctx)...)
	} else if !q.forList { // a list reports a missing leader as its error
		causes = append(causes, why.Of("the control plane", why.Stuck("NoLeader",
			`has no leader, so all writes fail, and electing one requires a quorum of servers: start or reconnect those that "troupe members" shows as down`)))
	}
	if len(causes) > 0 {
		r = why.For(why.Of(r.Name, why.Waiting("ClusterDegraded", "needs attention")), causes...)
	}
	q.addStateBackup(ctx, r)
	r.Notes = append(r.Notes, q.lostServers()...)
	return r
}

// resolveNodes replaces each cause in observed that only names a node with the node's explanation, if the node has a problem.
func (q *inquiry) resolveNodes(ctx context.Context, observed []*messages.Reason) {
	for _, r := range observed {
		for i, c := range r.Causes {
			if why.Open(c) && c.Resource == "nodes" {
				if node := q.diagnose(ctx, why.KeyOf(c)); needsAttention(node) {
					r.Causes[i] = node
				}
			}
		}
	}
}

// lostServers returns a note for each server node that is not ready. They are not causes, because each is
// already reported as a problem of its Node.
func (q *inquiry) lostServers() (notes []*messages.Reason) {
	for _, name := range q.nodeNames() {
		n, ok := q.object(nodeKey(name)).(*corev1.Node)
		isServer := ok && n.Annotations[api.JournalAnnotation] != ""
		if isServer && !nodecondition.IsReady(n) {
			notes = append(notes, why.Of("server "+name, why.Done(`is not ready: see "troupe why node %s"`, name)))
		}
	}
	return notes
}
