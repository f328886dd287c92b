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
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	answerWait = 1500 * time.Millisecond // for other machines: what is late is left out
	mostAsked  = 256                     // machines for one page; of others it says that nothing is known
)

// decoded are the objects of records. One that cannot be read is left out; whoever
// works with it says so.
func decoded[T api.Object](records []*journal.Record) []T {
	all := make([]T, 0, len(records))
	for _, r := range records {
		if o, err := r.Object(); err == nil {
			if o, ok := o.(T); ok {
				all = append(all, o)
			}
		}
	}
	return all
}

// get is an object of the replica; nil if it is not there.
func (p *Page) get(k api.Key) api.Object {
	r, ok := p.Hub.Get(k)
	if !ok {
		return nil
	}
	o, err := r.Object()
	if err != nil {
		return nil
	}
	return o
}

// controller is who has made an object and takes care of it.
func (p *Page) controller(o api.Object) (api.Key, bool) {
	r := metav1.GetControllerOfNoCopy(o)
	if r == nil {
		return api.Key{}, false
	}
	return p.refers(r.APIVersion, r.Kind, o.GetNamespace(), r.Name)
}

// refers is the key of what a reference means; false if Troupe has no such kind.
func (p *Page) refers(apiVersion, kind, namespace, name string) (api.Key, bool) {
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

// usage is what machines and their pods use, of those that say so in time.
func (p *Page) usage(ctx context.Context, nodes []*corev1.Node) map[string]*pod.Usage {
	var names []string
	for _, n := range nodes {
		if liveness.IsReady(n) && len(names) < mostAsked {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	all, err := p.Usage(ctx, names)
	if err != nil {
		return nil // the page says of each that it is not known
	}
	return all
}

// machinesAlive are the names of all that answer, this one first.
func (p *Page) machinesAlive() []string {
	names := []string{p.Node}
	for _, n := range p.nodesToQuery() {
		if liveness.IsReady(n) && n.Name != p.Node {
			names = append(names, n.Name)
		}
	}
	return names
}

// on is the context of a call for a node's agent, which this one passes on.
func on(ctx context.Context, node string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "troupe-node", node)
}

// actorsOn are those actors of a node's agent that are asked for.
func (p *Page) actorsOn(ctx context.Context, node string, ask *messages.ListActors) ([]*messages.Actor, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*answerWait)
	defer cancel()
	l, err := messages.NewAgentClient(p.Calls).ListActors(on(ctx, node), ask)
	return l.GetActors(), err
}

// past is what a machine, or one of its pods, has used; nil if it does not say.
func (p *Page) past(ctx context.Context, node, uid string) (*messages.UsagePast, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	return messages.NewUsagesClient(p.Calls).GetUsagePast(on(ctx, node), &messages.GetUsagePast{PodUid: uid})
}

// each asks machines at the same time, and returns the answers that came, by name.
func each[T any](nodes []string, ask func(node string) (T, error)) map[string]T {
	var mu sync.Mutex
	var asking sync.WaitGroup
	all := map[string]T{}
	for _, node := range nodes[:min(len(nodes), mostAsked)] {
		asking.Go(func() {
			if answer, err := ask(node); err == nil {
				mu.Lock()
				all[node] = answer
				mu.Unlock()
			}
		})
	}
	asking.Wait()
	return all
}
