// Package addresses holds the floating addresses that the leader has granted to this node. It
// adds them to the kernel, renews their leases and announces them by ARP or NDP. It keeps them
// while there is no leader, unless another node announces a newer grant. Without a grant it has no
// timer and no socket. A floating address is a virtual IP for the API, the ingress, a Gateway or a LoadBalancer Service.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     floating.HandOver *command.Committed writer.Retry
//	Emits       *command.Commit to the registry; replies floating.HandedOver
//	On restart  adopts the kernel's addresses, and queries for a newer holder before it announces
package addresses

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// Network is the host's kernel and its subnets. netproxy/arp implements it.
type Network interface {
	// Held returns the floating addresses that the kernel has.
	Held(context.Context) ([]netip.Addr, error)
	// Hold makes the kernel answer for exactly these floating addresses, and renews their leases.
	Hold(context.Context, []floating.Grant) error
	// Announce broadcasts claims.
	Announce(context.Context, []floating.Claim) error
	// Watch calls wake when Claims has something new to return, until stop is called.
	Watch(wake func()) (stop func())
	// Claims returns the claims that other nodes have sent since the last call. It does not block.
	Claims() []floating.Claim
}

// Config holds the actor's dependencies.
type Config struct {
	Kernel   mailbox.Kernel
	Log      *slog.Logger
	Registry func() *actor.PID
	Feed     feed.Feed
	Network  Network
	Pool     string // this server's setting, in canonical form; empty if it has none
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		work := c.Kernel.New()
		h := &holder{config: c, work: work, writer: writer.New(c.Registry, work)}
		h.watch = follow.Node{Feed: c.Feed, Changed: h.nodeChanged}
		return h
	}
}

type holder struct {
	config Config
	work   mailbox.Work
	writer *writer.Writer
	state  state

	watch          follow.Node
	node           *corev1.Node // nil while there is none
	unwatchClaims  func()       // nil until the kernel's addresses are known
	timer          step.Timer
	updating       bool
	writtenVersion uint64     // the version of the Node that the last write was based on
	handOverClient *actor.PID // waits for HandedOver
}

// claimed reports that another node has announced an address.
type claimed struct{}

// Receive implements [actor.Actor].
func (h *holder) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		step.Call(ctx, h.work, "list floating addresses", step.ReportAfter(time.Minute), h.config.Network.Held, h.begin)
	case follow.Woken:
		h.watch.Read(ctx, m)
	case claimed:
		for _, c := range h.config.Network.Claims() {
			h.state.handleClaim(c, h.work.Now())
		}
		h.advance(ctx)
	case step.Continuation:
		m.Run(ctx)
	case floating.HandOver:
		h.handOver(ctx, m.Because)
	case *command.Committed:
		h.committed(ctx, m)
	case writer.Retry:
		h.writer.Retry(ctx, m)
	case *actor.DeadLetterResponse:
		h.writer.Unheard(ctx, m)
	case *actor.Stopping, *actor.Restarting:
		h.work.Cancel()
		h.watch.Close()
		if h.unwatchClaims != nil {
			h.unwatchClaims()
		}
	default:
		supervise.Unknown(ctx)
	}
}

func (h *holder) begin(ctx actor.Context, held []netip.Addr, err error) {
	if err != nil {
		h.config.Log.Warn("cannot list the floating addresses of this host", "error", err)
	}
	self, root := ctx.Self(), ctx.ActorSystem().Root
	h.unwatchClaims = h.config.Network.Watch(func() { root.Send(self, claimed{}) })
	h.node = h.watch.Get(ctx)
	h.state.begin(held, floating.GrantsOf(h.node), h.work.Now())
	h.advance(ctx)
}

func (h *holder) nodeChanged(ctx actor.Context) {
	if h.followNode(ctx) {
		h.advance(ctx)
	}
}

// handOver prepares the agent's exit. advance responds once the kernel has the latest grants.
func (h *holder) handOver(ctx actor.Context, because floating.Refusal) {
	if begun := h.unwatchClaims != nil; begun {
		h.followNode(ctx)
	}
	h.handOverClient, h.state.outage = ctx.Sender(), liveness.UpgradeTimeout(h.node)
	if h.state.mustHandOver(because) {
		h.state.exiting = because
	}
	h.advance(ctx)
}

// followNode applies the grants of a changed Node object, and reports whether it has changed.
func (h *holder) followNode(ctx actor.Context) (changed bool) {
	node := h.watch.Get(ctx)
	if node == h.node {
		return false
	}
	h.node = node
	h.state.applyGrants(floating.GrantsOf(node), h.work.Now())
	return true
}

// advance starts whatever is due, and sets the timer for what comes next.
func (h *holder) advance(ctx actor.Context) {
	now := h.work.Now()
	h.report(ctx, now)
	if h.updating {
		return
	}
	h.timer.Stop()
	if u, due := h.state.step(now); due {
		h.update(ctx, u)
		return
	}
	if h.handOverClient != nil && !h.state.mustHandOver(h.state.exiting) {
		ctx.Send(h.handOverClient, floating.HandedOver{})
		h.handOverClient = nil
	}
	if at := h.state.nextDeadline(now); !at.IsZero() {
		h.timer.Set(ctx, h.work, "renew floating addresses", at.Sub(now), h.advance)
	}
}

func (h *holder) update(ctx actor.Context, u hostUpdate) {
	h.updating = true
	network := h.config.Network
	step.Do(ctx, h.work, "hold floating addresses", step.ReportAfter(time.Minute), func(c context.Context) error {
		err := network.Hold(c, u.hold)
		if len(u.claims) > 0 {
			err = errors.Join(err, network.Announce(c, u.claims))
		}
		return err
	}, h.updated)
}

func (h *holder) updated(ctx actor.Context, err error) {
	if err != nil && h.state.err == nil {
		h.config.Log.Warn("cannot hold a floating address", "error", err)
	}
	h.updating = false
	h.state.updated(err, h.work.Now())
	h.advance(ctx)
}

// report writes this node's pool setting and its refusal (why it should get no addresses) to its Node object.
func (h *holder) report(ctx actor.Context, now time.Time) {
	node, refusal := h.node, h.state.refusal(now)
	if node == nil || h.writer.Busy() || api.VersionOf(node) == h.writtenVersion {
		return
	}
	upToDate := node.Labels[floating.RefusalLabel] == string(refusal) && node.Annotations[floating.PoolAnnotation] == h.config.Pool
	if upToDate {
		return
	}
	n := node.DeepCopy()
	n.Labels, n.Annotations = setOrDelete(n.Labels, floating.RefusalLabel, string(refusal)), setOrDelete(n.Annotations, floating.PoolAnnotation, h.config.Pool)
	changes := []command.Change{command.Replace(node, n)}
	if refusal == floating.Failing && h.state.err != nil {
		none := func(api.Key) api.Object { return nil }
		event := command.Event(node, none, "kubelet", node.Name, corev1.EventTypeWarning, "FloatingAddressFailed", h.state.err.Error(), now)
		event.Object.(*corev1.Event).Source.Host = node.Name
		changes = append(changes, event)
	}
	h.writer.Commit(ctx, changes...)
}

// setOrDelete sets a key, or deletes it if value is empty.
func setOrDelete(m map[string]string, key, value string) map[string]string {
	if value == "" {
		delete(m, key)
		return m
	}
	if m == nil {
		m = map[string]string{}
	}
	m[key] = value
	return m
}

// committed waits for a newer Node object, or for a second, before it writes again.
func (h *holder) committed(ctx actor.Context, m *command.Committed) {
	done, _, _, ok := h.writer.Committed(ctx, m)
	if !ok {
		return
	}
	h.writtenVersion = done.Changes[0].Version
	step.After(ctx, h.work, "retry Node update", time.Second, func(ctx actor.Context) {
		h.writtenVersion = 0
		h.advance(ctx)
	})
	h.advance(ctx)
}
