package reasons

import (
	"cmp"
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

// shownPaths is how many of a node's paths are listed. Those that need attention come first.
const shownPaths = 10

// Mesh returns the explainer that notes a node's paths (its WireGuard connections to its peers), or that its
// traffic is unencrypted. view queries a node for its paths.
func Mesh(view func(ctx context.Context, node string) *messages.MeshNode) Explainer {
	return Explainer{notes: func(d *diagnosis, ctx context.Context, o api.Object) []*messages.Reason {
		n, ok := o.(*corev1.Node)
		switch {
		case !ok:
			return nil
		case n.Annotations[mesh.Annotation] == "":
			return d.exposure(n)
		case nodecondition.IsUnreachable(n): // only the other end can report
			own := view(ctx, d.deps.Node)
			own.Paths = slices.DeleteFunc(own.Paths, func(p *messages.MeshPath) bool { return p.Peer != n.Name })
			return pathNotes(own, func(*messages.MeshPath) phrase.Text { return phrase.Format("from node %s", nodeKey(d.deps.Node)) })
		}
		return pathNotes(view(ctx, n.Name), func(p *messages.MeshPath) phrase.Text { return phrase.Format("to node %s", nodeKey(p.Peer)) })
	}}
}

// exposure returns a note if a node outside the mesh sends unencrypted pod traffic from a public address.
func (d *diagnosis) exposure(n *corev1.Node) []*messages.Reason {
	if addr := mesh.Exposed(n); addr.IsValid() && len(d.nodeNames()) > 1 {
		return []*messages.Reason{why.Of("the pod network", why.Done(`is not encrypted, and uses the public address %s: run "troupe wireguard on"`, addr.String()))}
	}
	return nil
}

// pathNotes describes the paths in view. direction words a path's other end, such as "to node b".
func pathNotes(view *messages.MeshNode, direction func(*messages.MeshPath) phrase.Text) (notes []*messages.Reason) {
	if view.Error != "" {
		notes = append(notes, why.Of("WireGuard", why.Done("has a failure on node %s: %s", nodeKey(view.Node), phrase.Admin(view.Error, "ask an administrator"))))
	}
	paths := view.Paths
	slices.SortStableFunc(paths, func(a, b *messages.MeshPath) int { return cmp.Compare(b.Kind, a.Kind) }) // down, then relayed, then direct
	for _, p := range paths[:min(len(paths), shownPaths)] {
		var r *messages.Reason
		switch p.Kind {
		case messages.MeshPath_KIND_DIRECT:
			r = why.Done("%s is direct, at %s%s", direction(p), p.Endpoint, measurements(p))
		case messages.MeshPath_KIND_RELAYED:
			r = why.Done("%s is relayed by node %s%s", direction(p), nodeKey(p.Relay), measurements(p))
		default:
			r = why.Done("%s is down: there is no handshake at %s, and no relay reaches both nodes", direction(p), cmp.Or(strings.Join(p.Candidates, " or "), "any endpoint"))
		}
		notes = append(notes, why.Of("the WireGuard path", r))
	}
	if more := len(paths) - shownPaths; more > 0 {
		notes = append(notes, why.Of("WireGuard", why.Done(`has %d more paths, which "troupe wireguard status" shows`, more)))
	}
	return notes
}

func measurements(p *messages.MeshPath) (text string) {
	if p.HandshakeAge != nil {
		text += ", last handshake " + duration.HumanDuration(p.HandshakeAge.AsDuration()) + " ago"
	}
	if p.RoundTrip != nil {
		text += ", round trip " + mesh.RoundTripText(p.RoundTrip.AsDuration())
	}
	return text
}
