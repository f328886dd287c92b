package routes

import (
	"context"
	"fmt"
	"net/netip"
	"testing"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy/fake"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// fixture runs the actor of node "a". It is the actor's feed, kernel and machine actor.
type fixture struct {
	*actortest.Kit
	*fake.Routes
	changes   []feed.ObjectChange // that the actor has not read
	wake      func()
	own       *corev1.Node
	fixedMode bool // an administrator's label overrides the reported mode
	reports   int  // of the mode
	reads     int
	probeErr  error
	forgetful bool // the kernel accepts changes, but does not keep them
}

func run(t *testing.T, body func(*fixture)) {
	link := pathset.Link{Name: "eth0", MTU: 1500, Prefixes: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24"), netip.MustParsePrefix("192.0.2.9/24")}}
	f := &fixture{Routes: fake.NewRoutes(link)}
	actortest.Run(t, func() actor.Actor {
		machine := func() *actor.PID { return f.PID("machine") }
		return New(Config{Kernel: mailbox.Real(), Log: f.Log(), Node: "a", Machine: machine, Feed: f, Routes: f})()
	}, func(k *actortest.Kit) {
		f.Kit = k
		k.Play("machine", nil)
		k.Start()
		body(f)
	})
}

// node returns a Node with the address 192.0.2.number.
func node(name string, number int, mode string) *corev1.Node {
	addr := fmt.Sprint("192.0.2.", number)
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{
			Name:        name,
			Labels:      map[string]string{api.PodNetworkLabel: mode},
			Annotations: map[string]string{api.AddressAnnotation: addr + ":7443"},
		},
		Spec:   corev1.NodeSpec{PodCIDR: fmt.Sprintf("10.244.%d.0/24", number)},
		Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: addr}}},
	}
}

func (f *fixture) put(nodes ...*corev1.Node) {
	for _, n := range nodes {
		if n.Name == "a" {
			f.own = n
		}
		f.changes = append(f.changes, feed.ObjectChange{Key: api.KeyOf(n), Object: n})
	}
	f.wake()
	f.Advance(0)
}

func (*fixture) All(...string) ([]api.Object, uint64, error) { return nil, 0, nil }
func (*fixture) Close()                                      {}

func (f *fixture) Follow(_ uint64, wake func(), _ ...string) feed.Follower {
	f.wake = wake
	return f
}

func (f *fixture) Next(int) ([]feed.ObjectChange, bool, error) {
	changes := f.changes
	f.changes = nil
	return changes, false, nil
}

func (f *fixture) Read(ctx context.Context) (pathset.Paths, error) {
	f.reads++
	return f.Routes.Read(ctx)
}

func (f *fixture) Change(ctx context.Context, c pathset.Change) error {
	if f.forgetful {
		return nil
	}
	return f.Routes.Change(ctx, c)
}

func (f *fixture) Ask(ctx context.Context, q pathset.Question) (pathset.Answer, error) {
	answer, _ := f.Routes.Ask(ctx, q)
	return answer, f.probeErr
}
