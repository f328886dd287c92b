// Package machine maintains this node's Node object. It registers the node, reports its
// capacity and conditions, and configures the runtime with the pod CIDR that the registry
// assigned.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     *command.Synced *command.Committed writer.Retry container.Event netproxy.PodMTU netproxy.PodNetwork netproxy.Barred shutdown.Request
//	Emits       *command.Sync *command.Commit to the registry, netproxy.AskMTU to routes
//	On restart  waits for its earlier writes to settle, unless there is no leader, then reconciles again
package machine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/host"
)

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		work := c.Kernel.New()
		return &machine{config: c, work: work, writer: writer.New(c.Registry, work), state: state{config: c}}
	}
}

type machine struct {
	config           Config
	work             mailbox.Work
	writer           *writer.Writer
	state            state
	watch            feed.NodeWatch
	unsubscribe      func()    // from the runtime's events
	checking         bool      // a check is running
	deferred         bool      // a recheckFault is pending
	polling          bool      // a pollPlugin is pending
	listing          bool      // the runtime's images are being listed
	reportedAt       time.Time // when the status was last written
	removalLogged    bool      // the node's removal from its cluster has been logged
	registering      bool      // the pending commit writes the Registration
	settingsCompared bool      // the Node has been checked for settings that it cannot take

	warningsSent       int       // how many of state.warnings are in the pending commit
	warningsRepeatedAt time.Time // when lasting warnings were last repeated
}

// The actor's internal messages.
type (
	woken   struct{} // the Node object may have changed
	alone   struct{} // the wait for a leader has timed out
	check   struct{} // the periodic check is due
	checked struct {
		facts      host.Facts
		err        error // of facts
		devices    map[string]container.Offer
		runtime    string
		runtimeErr error // of the runtime

		reserved []byte // the value of [api.ReservedAnnotation]
		scanErr  error
		health   host.Health
	}
	listed struct {
		images []container.Image
		err    error
	}
	pollPlugin struct{} // it is time to look for a CNI configuration
	configured struct {
		err error
	}
)

// Receive implements [actor.Actor].
func (m *machine) Receive(ctx actor.Context) {
	switch msg := ctx.Message().(type) {
	case *actor.Started:
		m.writer.Sync(ctx)
		m.work.After(ctx, writer.Alone, alone{})
	case *command.Synced:
		if m.writer.Synced() {
			m.begin(ctx)
			m.reconcile(ctx)
		}
	case alone:
		m.begin(ctx)
	case *command.Committed:
		m.committed(ctx, msg)
	case writer.Retry:
		m.writer.Retry(ctx, msg)
	case recheckFault:
		m.deferred = false
		m.reconcile(ctx)
	case woken:
		m.reconcile(ctx)
	case container.Event:
		m.check(ctx)
	case netproxy.PodMTU:
		m.state.mtu = msg.Bytes
		m.reconcile(ctx)
	case netproxy.PodNetwork:
		m.state.podNetwork = msg.Way
		m.reconcile(ctx)
	case netproxy.Barred: // a host firewall blocks pod traffic
		for _, b := range msg.By {
			m.state.warn(host.Warning{Reason: "FirewallKeepsPodsOut", Message: b.String()})
		}
		m.reconcile(ctx)
	case shutdown.Request:
		if !m.state.shuttingDown {
			m.state.shuttingDown = true
			m.reconcile(ctx)
		}
	case check:
		m.check(ctx)
		m.work.After(ctx, checkEvery, check{})
	case checked:
		m.checked(ctx, msg)
	case listed:
		m.listing = false
		if msg.err == nil { // otherwise keep the previous list
			m.state.images, m.state.imagesKnown = largestImages(msg.images), true
			m.reconcile(ctx)
		}
	case pollPlugin:
		m.polling = false
		m.state.configureFailed = false
		m.reconcile(ctx)
	case configured:
		m.configured(ctx, msg)
	case *actor.Stopping, *actor.Restarting:
		m.work.Cancel()
		if m.watch != nil {
			m.watch.Close()
			m.unsubscribe()
		}
	case *actor.DeadLetterResponse: // requests to other actors are retried anyway
		m.writer.Unheard(ctx, msg)
	default:
		supervise.Unknown(ctx)
	}
}

// begin starts the watches and the periodic check, once.
func (m *machine) begin(ctx actor.Context) {
	if m.watch != nil {
		return // already started
	}
	self, root := ctx.Self(), ctx.ActorSystem().Root
	m.unsubscribe = m.config.Runtime.Subscribe(func(e container.Event) {
		if e.Kind == container.Gap { // the runtime has disconnected or reconnected
			root.Send(self, e)
		}
	})
	ctx.Send(m.config.Routes(), netproxy.AskMTU{})
	m.follow(ctx)
	m.check(ctx)
	m.work.After(ctx, checkEvery, check{})
}

func (m *machine) follow(ctx actor.Context) {
	self, root := ctx.Self(), ctx.ActorSystem().Root
	m.watch = m.config.Feed.WatchNode(func() { root.Send(self, woken{}) })
}

// checkTimeout limits a check of the host and the runtime.
const checkTimeout = 4 * time.Second

// check reads the state of the host and the runtime in the background. The result is a checked message.
func (m *machine) check(ctx actor.Context) {
	if m.checking {
		return
	}
	m.checking = true
	host := m.config.Host
	runtime := m.config.Runtime
	devices := m.config.Devices
	scan := m.config.Reserved
	inspect := m.config.Inspect
	m.work.Go(ctx, func(c context.Context) any {
		c, cancel := context.WithTimeout(c, checkTimeout)
		defer cancel()
		var r checked
		r.facts, r.err = host.Facts(c)
		r.runtime, r.runtimeErr = runtime.Version(c)
		if devices != nil {
			r.devices = devices()
		}
		if inspect != nil {
			r.health = inspect(c)
		}
		if scan != nil {
			var reserved api.Reserved
			reserved, r.scanErr = scan(c)
			if r.scanErr == nil {
				r.reserved, r.scanErr = json.Marshal(reserved)
			}
		}
		return r
	})
}

// checked records the result of a check, and lets the steps that failed since the last check run again.
func (m *machine) checked(ctx actor.Context, c checked) {
	m.checking = false
	m.recordHealth(c.health)
	if c.err != nil && m.state.factsErr == nil {
		m.config.Log.Warn("failed to read host information", slog.Any("error", c.err))
	}
	if c.err == nil { // otherwise keep the previous facts until the next check
		m.state.facts, m.state.factsKnown = c.facts, true
	}
	m.state.factsErr = c.err
	m.state.devices = c.devices
	if port := m.config.KubeletPort; port != nil {
		m.state.kubeletPort = port()
	}
	if c.scanErr == nil {
		m.state.reserved = string(c.reserved)
	} else if m.state.scanErr == nil {
		m.config.Log.Warn("failed to list the host's listening ports, which Services must not take over", slog.Any("error", c.scanErr))
	}
	m.state.scanErr = c.scanErr
	m.state.reserveTried = false
	if c.runtimeErr != nil && m.state.runtimeErr == nil {
		m.config.Log.Warn("container runtime is not responding", slog.Any("error", c.runtimeErr))
	}
	if c.runtimeErr == nil && m.state.runtimeErr != nil {
		m.config.Log.Info("container runtime is responding again")
		m.state.configured = false // the runtime may have restarted
	}
	m.state.runtime, m.state.runtimeErr = c.runtime, c.runtimeErr
	m.state.configureFailed, m.state.registerTried = false, false
	m.state.ipv6Refused = false
	m.state.recheck = m.config.Network.CNI || m.config.CNIChain // the CNI configuration may have changed
	runtime := m.config.Runtime
	if c.runtimeErr == nil && !m.listing { // a separate call, because a pull can block it
		m.listing = true
		m.work.Go(ctx, func(c context.Context) any {
			images, err := runtime.Images(c)
			return listed{images, err}
		})
	}
	m.reconcile(ctx)
}

// configured handles the result of configuring the runtime's pod network.
func (m *machine) configured(ctx actor.Context, c configured) {
	before := m.state.networkErr
	if w, warn := m.state.recordConfigureResult(c.err); warn {
		m.config.Log.Warn("failed to configure IPv6 for the pod network", slog.Any("error", m.state.ipv6Err))
		m.state.warn(w)
	}
	switch {
	case !m.state.configureFailed:
		m.reconcile(ctx)
		return
	case !m.state.awaitsPlugin(): // the next check tries again
		m.config.Log.Warn("failed to configure the pod network", slog.Any("error", c.err))
	case before == nil || before.Error() != c.err.Error():
		m.config.Log.Warn("the node is not Ready until it has a CNI configuration", slog.Any("cause", c.err))
	}
	if m.state.awaitsPlugin() && !m.polling {
		m.polling = true
		m.work.After(ctx, pluginPoll, pollPlugin{})
	}
	m.report(ctx)
}

// reconcile configures the runtime's network from the Node, and updates the Node.
func (m *machine) reconcile(ctx actor.Context) {
	if m.watch == nil {
		return // not started yet; the message was for a previous instance
	}
	node := m.node(ctx)
	if n, ok := m.state.configure(node); ok {
		runtime := m.config.Runtime
		m.work.Go(ctx, func(c context.Context) any { return configured{runtime.Configure(c, n)} })
	}
	m.report(ctx)
}

// node returns the current Node, or nil.
func (m *machine) node(ctx actor.Context) *corev1.Node {
	node, ok, err := m.watch.Node()
	if errors.Is(err, journal.ErrGone) {
		m.watch.Close()
		m.follow(ctx)
		node, ok, err = m.watch.Node()
	}
	if err != nil {
		panic(fmt.Errorf("read the Node object %s: %w", m.config.Node, err))
	}
	if !ok {
		return nil
	}
	return node
}

// report writes the next pending change of the Node, and is called again after each commit. A changed pod CIDR
// goes first, then the Registration's settings, then the host's reserved ports, so that no load balancer uses them
// once the node is Ready. The labels and the status follow, and finally the warnings.
func (m *machine) report(ctx actor.Context) {
	if !m.state.factsKnown || m.writer.Busy() || m.deferReport(ctx) {
		return // the next check, commit result or recheckFault reports again
	}
	now := m.work.Now()
	key := api.Key{Resource: "nodes", Name: m.config.Node}
	node := m.node(ctx)
	if node == nil && m.config.Joined {
		if !m.removalLogged {
			m.removalLogged = true
			m.config.Log.Error("this node was removed from its cluster: to add it back, run \"troupe down --purge\" and join with a new token")
		}
		return
	}
	m.removalLogged = false
	if node == nil {
		m.reportedAt = now
		fresh := m.state.newNode(now)
		m.writer.Commit(ctx, command.Change{Op: command.Create, Key: key, Object: fresh})
		return
	}
	if renumbered := m.state.renumbered(node); renumbered != nil {
		m.writer.Commit(ctx, command.Replace(node, renumbered))
		return
	}
	if !m.settingsCompared {
		m.settingsCompared = true
		if w, ignored := m.config.Registration.ignoredSettings(node, m.config.Network.DualStack()); ignored {
			m.config.Log.Warn("a setting does not apply to the existing node", slog.String("problem", w.Message))
			m.state.warn(w)
		}
	}
	if registered := m.state.register(node); registered != nil {
		m.registering = true
		m.writer.Commit(ctx, command.Replace(node, registered))
		return
	}
	if annotated := m.state.withReserved(node); annotated != nil {
		m.writer.Commit(ctx, command.Replace(node, annotated))
		return
	}
	var changes []command.Change
	if labeled := m.state.withLabels(node); labeled != nil {
		if m.config.Registration.ExternalCloud || m.config.Network.CNI { // the status needs the version that results from this
			m.writer.Commit(ctx, command.Replace(node, labeled))
			return
		}
		changes = append(changes, command.Replace(node, labeled))
	}
	status := m.state.status(node, now)
	reportDue := m.reportedAt.IsZero() || now.Sub(m.reportedAt) >= reportEvery
	if statusChanged(node.Status, status) || reportDue {
		m.reportedAt = now
		var version uint64 // the resourceVersion precondition, which protects other writers' fields; 0: none
		// Controllers write the attached volumes only once, and the cloud's addresses only every few minutes.
		// A network add-on sets the condition NetworkUnavailable once, just as the node becomes Ready.
		if node.Annotations[api.AttachAnnotation] != "" || m.config.Registration.ExternalCloud || m.config.Network.CNI {
			version = api.VersionOf(node)
		}
		changes = append(changes, command.Change{Op: command.Status, Key: key, UID: node.UID, Version: version, Object: &corev1.Node{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
			ObjectMeta: metav1.ObjectMeta{Name: node.Name, UID: node.UID},
			Status:     status,
		}})
		for _, c := range transitions(node.Status, status) {
			reason := "Node" + strings.TrimPrefix(c.Reason, "Kubelet") // NodeReady, NodeHasDiskPressure
			changes = append(changes, m.event(corev1.EventTypeNormal, reason, fmt.Sprintf("Node %s status is now: %s", m.config.Node, reason), now))
		}
	}
	if len(changes) > 0 {
		m.writer.Commit(ctx, changes...)
		return
	}
	m.reportWarnings(ctx, now)
}

// component is the Event source that tools expect from a node's agent.
const component = "kubelet"

// event returns the change that creates an Event about the Node.
func (m *machine) event(kind, reason, message string, now time.Time) command.Change {
	at := metav1.NewTime(now.Truncate(time.Second))
	e := &corev1.Event{
		TypeMeta:            metav1.TypeMeta{APIVersion: "v1", Kind: "Event"},
		ObjectMeta:          metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: m.config.Node + "." + string(m.work.NewUID())[:18]},
		InvolvedObject:      corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: m.config.Node, UID: types.UID(m.config.Node)},
		Reason:              reason,
		Message:             message,
		Type:                kind,
		Source:              corev1.EventSource{Component: component, Host: m.config.Node},
		FirstTimestamp:      at,
		LastTimestamp:       at,
		Count:               1,
		ReportingController: component,
		ReportingInstance:   m.config.Node,
	}
	return command.Change{Op: command.Create, Key: api.KeyOf(e), Object: e}
}

// retryDelay follows a rejected report.
const retryDelay = time.Second

// committed handles the result of a write, and continues with the next.
func (m *machine) committed(ctx actor.Context, c *command.Committed) {
	done, results, err, ok := m.writer.Committed(ctx, c)
	if !ok {
		return
	}
	if err == nil {
		m.state.warnings = m.state.warnings[m.warningsSent:]
	}
	m.warningsSent = 0
	for _, r := range results {
		if err == nil && r.Err != nil {
			err = r.Err
		}
	}
	if m.registering {
		m.registering = false
		// A controller can change a label again before the watch shows this write.
		if err == nil {
			m.state.labelsApplied = true
		}
		m.state.registerTried = !apierrors.IsConflict(err) // after a conflict, do not wait for the next check
	}
	if err != nil {
		level := slog.LevelWarn
		if apierrors.IsConflict(err) { // another writer changed the Node first
			level = slog.LevelDebug
		}
		m.config.Log.Log(context.Background(), level, "failed to report node status", slog.Int("changes", len(done.Changes)), slog.Any("error", err))
		m.work.After(ctx, retryDelay, woken{})
		return
	}
	m.reconcile(ctx)
}
