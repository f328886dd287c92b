package dashboard

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/apiserver/querygroup"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	nodeTimeout     = 1500 * time.Millisecond // late responses are omitted
	maxNodesQueried = 256                     // per page; data from further nodes is shown as unknown
)

// getObject returns an object of any kind, or nil. Pages skip undecodable objects, which their controllers report.
func (p *Page) getObject(k api.Key) api.Object {
	return journal.LookupOrSkip[api.Object](p.Hub, k)
}

// controller returns the key of the controlling owner of o.
func (p *Page) controller(o api.Object) (api.Key, bool) {
	r := metav1.GetControllerOfNoCopy(o)
	if r == nil {
		return api.Key{}, false
	}
	return p.resolveReference(r.APIVersion, r.Kind, o.GetNamespace(), r.Name)
}

// resolveReference returns the key for an object reference, or false if the kind is unknown.
func (p *Page) resolveReference(apiVersion, kind, namespace, name string) (api.Key, bool) {
	gv, err := schema.ParseGroupVersion(apiVersion)
	if err != nil {
		return api.Key{}, false
	}
	k := p.Hub.Snapshot().KindNamed(gv.WithKind(kind).GroupKind())
	if k == nil {
		return api.Key{}, false
	}
	if !k.Namespaced {
		namespace = ""
	}
	return k.Key(namespace, name), true
}

// usage returns the resource usage of the ready nodes that respond in time.
func (p *Page) usage(ctx context.Context, nodes []*corev1.Node) map[string]*pod.Usage {
	var names []string
	for _, n := range nodes {
		if nodecondition.IsReady(n) && len(names) < maxNodesQueried {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	all, err := p.Usage(ctx, names)
	if err != nil {
		return nil // the page shows the usage as unknown
	}
	return all
}

// readyNodes returns the name of this node, followed by those of the other ready nodes.
func (p *Page) readyNodes() []string {
	names := []string{p.Node}
	for _, n := range p.nodesToQuery() {
		if nodecondition.IsReady(n) && n.Name != p.Node {
			names = append(names, n.Name)
		}
	}
	return names
}

// onNode returns a context that makes the local agent forward a call to node.
func onNode(ctx context.Context, node string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "troupe-node", node)
}

// actorsOn lists the matching actors of a node.
func (p *Page) actorsOn(ctx context.Context, node string, req *messages.ListActors) ([]*messages.Actor, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*nodeTimeout)
	defer cancel()
	l, err := messages.NewAgentClient(p.Calls).ListActors(onNode(ctx, node), req)
	for _, a := range l.GetActors() {
		a.Node = node
	}
	return l.GetActors(), err
}

// usageHistory returns the usage history of a pod, or of the node if uid is empty.
func (p *Page) usageHistory(ctx context.Context, node, uid string) (*messages.UsagePast, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	return messages.NewUsagesClient(p.Calls).GetUsagePast(onNode(ctx, node), &messages.GetUsagePast{PodUid: uid})
}

// queryNodes queries nodes concurrently and returns the successful responses by node.
func queryNodes[T any](nodes []string, call func(node string) (T, error)) map[string]T {
	var mu sync.Mutex
	var queries querygroup.Group
	all := map[string]T{}
	for _, node := range nodes[:min(len(nodes), maxNodesQueried)] {
		queries.Go(func() {
			if response, err := call(node); err == nil {
				mu.Lock()
				all[node] = response
				mu.Unlock()
			}
		})
	}
	queries.Wait()
	return all
}
