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
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/deletednode"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/host"
)

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		work := c.Kernel.New()
		m := &machine{config: c, work: work, writer: writer.New(c.Registry, work), state: state{config: c}}
		m.node = follow.Node{Feed: c.Feed, Changed: m.reconcile}
		return m
	}
}

type machine struct {
	config           Config
	work             mailbox.Work
	writer           *writer.Writer
	state            state
	node             follow.Node
	lastNode         *corev1.Node // the last version that was seen, also after its deletion
	started          bool
	unsubscribe      func()     // from the runtime's events
	checking         bool       // a check is running
	faultTimer       step.Timer // while a fault defers the reports
	pluginTimer      step.Timer // while there is no CNI configuration
	listing          bool       // the runtime's images are being listed
	reportedAt       time.Time  // when the status was last written
	registering      bool       // the pending commit writes the Registration
	labeling         bool       // the pending commit writes the standard labels and annotations
	settingsCompared bool       // the Node has been checked for settings that it cannot take

	statusEvents []command.Change // follow the pending write of the status, if that succeeds

	warningsSent       int       // how many of state.warnings are in the pending commit
	warningsRepeatedAt time.Time // when lasting warnings were last repeated
}

// Receive implements [actor.Actor].
func (m *machine) Receive(ctx actor.Context) {
	switch msg := ctx.Message().(type) {
	case *actor.Started:
		m.writer.Sync(ctx)
		step.After(ctx, m.work, "start without a leader", writer.Alone, m.begin)
	case *command.Synced:
		if m.writer.Synced() {
			m.begin(ctx)
			m.reconcile(ctx)
		}
	case *command.Committed:
		m.committed(ctx, msg)
	case writer.Retry:
		m.writer.Retry(ctx, msg)
	case follow.Woken:
		m.node.Read(ctx, msg)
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
		if m.state.recordStop(msg) {
			m.reconcile(ctx)
		}
	case step.Continuation:
		msg.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		m.work.Cancel()
		m.node.Close()
		if m.unsubscribe != nil {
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
	if m.started {
		return
	}
	m.started = true
	self, root := ctx.Self(), ctx.ActorSystem().Root
	m.unsubscribe = m.config.Runtime.Subscribe(func(e container.Event) {
		if e.Kind == container.Gap { // the runtime has disconnected or reconnected
			root.Send(self, e)
		}
	})
	ctx.Send(m.config.Routes(), netproxy.AskMTU{})
	m.node.Get(ctx) // opens the watch
	m.checkPeriodically(ctx)
}

func (m *machine) checkPeriodically(ctx actor.Context) {
	m.check(ctx)
	step.After(ctx, m.work, "periodic check", checkEvery, m.checkPeriodically)
}

// checkTimeout limits a check of the host and the runtime.
const checkTimeout = 4 * time.Second

// check reads the state of the host and the runtime, unless a check is running.
func (m *machine) check(ctx actor.Context) {
	if !m.checking {
		m.checking = true
		step.Do(ctx, m.work, "check host and runtime", step.TryFor(checkTimeout), m.config.observe, m.checked)
	}
}

// observation is the result of a check.
type observation struct {
	facts      host.Facts
	err        error // of facts
	devices    map[string]container.Offer
	runtime    string
	runtimeErr error

	reserved []byte // the value of [api.ReservedAnnotation]
	scanErr  error
	health   host.Health
}

// observe runs outside the actor.
func (c Config) observe(ctx context.Context) observation {
	var o observation
	o.facts, o.err = c.Host.Facts(ctx)
	o.runtime, o.runtimeErr = c.Runtime.Version(ctx)
	if c.Devices != nil {
		o.devices = c.Devices()
	}
	if c.Inspect != nil {
		o.health = c.Inspect(ctx)
	}
	if c.Reserved != nil {
		var reserved api.Reserved
		reserved, o.scanErr = c.Reserved(ctx)
		if o.scanErr == nil {
			o.reserved, o.scanErr = json.Marshal(reserved)
		}
	}
	return o
}

// checked records the result of a check, and lets the steps that failed since the last check run again.
func (m *machine) checked(ctx actor.Context, c observation) {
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
	m.state.configureFailed, m.state.registerTried, m.state.labelsRefused = false, false, false
	m.state.ipv6Refused = false
	m.state.recheck = m.config.Network.CNI || m.config.CNIChain // the CNI configuration may have changed
	// The images are listed in a separate call, because a pull can block it.
	if c.runtimeErr == nil && !m.listing {
		m.listing = true
		step.Call(ctx, m.work, "list images", step.TryFor(time.Minute), m.config.Runtime.Images, m.imagesListed)
	}
	m.reconcile(ctx)
}

func (m *machine) imagesListed(ctx actor.Context, images []container.Image, err error) {
	m.listing = false
	if err == nil { // otherwise keep the previous list
		m.state.images, m.state.imagesKnown = largestImages(images), true
		m.reconcile(ctx)
	}
}

// configured handles the result of configuring the runtime's pod network.
func (m *machine) configured(ctx actor.Context, err error) {
	before := m.state.networkErr
	if w, warn := m.state.recordConfigureResult(err); warn {
		m.config.Log.Warn("failed to configure IPv6 for the pod network", slog.Any("error", m.state.ipv6Err))
		m.state.warn(w)
	}
	switch {
	case !m.state.configureFailed:
		m.reconcile(ctx)
		return
	case !m.state.awaitsPlugin(): // the next check tries again
		m.config.Log.Warn("failed to configure the pod network", slog.Any("error", err))
	case before == nil || before.Error() != err.Error():
		m.config.Log.Warn("the node is not Ready until it has a CNI configuration", slog.Any("cause", err))
	}
	if m.state.awaitsPlugin() && !m.pluginTimer.Pending() {
		m.pluginTimer.Set(ctx, m.work, "look for a CNI configuration", pluginPoll, func(ctx actor.Context) {
			m.state.configureFailed = false
			m.reconcile(ctx)
		})
	}
	m.report(ctx)
}

// reconcile configures the runtime's network from the Node, and updates the Node.
func (m *machine) reconcile(ctx actor.Context) {
	if !m.started {
		return // not started yet; the message was for a previous instance
	}
	node := m.node.Get(ctx)
	m.lastNode = cmp.Or(node, m.lastNode)
	if n, ok := m.state.configure(node); ok {
		runtime := m.config.Runtime
		configure := func(c context.Context) error { return runtime.Configure(c, n) }
		step.Do(ctx, m.work, "configure pod network", step.ReportAfter(time.Minute), configure, m.configured)
	}
	m.report(ctx)
}

// report writes the next pending change of the Node, and is called again after each commit. A changed pod CIDR
// goes first, then the Registration's settings, then the host's reserved ports, so that no load balancer uses them
// once the node is Ready. The labels and the status follow, and finally the warnings.
func (m *machine) report(ctx actor.Context) {
	if !m.state.factsKnown || m.writer.Busy() || m.deferReport(ctx) {
		return // the next check, commit result or faultTimer reports again
	}
	now := m.work.Now()
	key := api.Key{Resource: "nodes", Name: m.config.Node}
	node := m.node.Get(ctx)
	if node == nil && m.config.Joined {
		return // package agent/member reports the removal, or restores the Node of the only server
	}
	if node == nil {
		m.reportedAt = now
		fresh := m.state.newNode(now)
		deletednode.KeepPlacement(fresh, m.lastNode)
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
	if labeled := m.state.withLabels(node); labeled != nil && !m.state.labelsRefused {
		m.labeling = true
		m.writer.Commit(ctx, command.Replace(node, labeled))
		return
	}
	status := m.state.status(node, now)
	reportDue := m.reportedAt.IsZero() || now.Sub(m.reportedAt) >= reportEvery
	if statusChanged(node.Status, status) || reportDue {
		m.writeStatus(ctx, node, status, now)
		return
	}
	m.reportWarnings(ctx, now)
}

// writeStatus replaces the status of node, provided that the Node has not changed since. The status includes other
// writers' fields, such as conditions, extended resources and attached volumes, which must not be set back.
func (m *machine) writeStatus(ctx actor.Context, node *corev1.Node, status corev1.NodeStatus, now time.Time) {
	m.reportedAt = now
	for _, c := range transitions(node.Status, status) {
		reason := "Node" + strings.TrimPrefix(c.Reason, "Kubelet") // NodeReady, NodeHasDiskPressure
		m.statusEvents = append(m.statusEvents, m.event(corev1.EventTypeNormal, reason, fmt.Sprintf("Node %s status is now: %s", m.config.Node, reason), now))
	}
	m.writer.Commit(ctx, command.Change{Op: command.Status, Key: api.KeyOf(node), UID: node.UID, Version: api.VersionOf(node), Object: &corev1.Node{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
		ObjectMeta: metav1.ObjectMeta{Name: node.Name, UID: node.UID},
		Status:     status,
	}})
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
	if m.labeling {
		m.labeling = false
		m.state.labelsRefused = err != nil && !apierrors.IsConflict(err)
	}
	events := m.statusEvents
	m.statusEvents = nil
	if node := m.node.Get(ctx); apierrors.IsConflict(err) && node != nil && api.VersionOf(node) > done.Changes[0].Version {
		m.reconcile(ctx) // the watch has already shown the other writer's change
		return
	}
	if err != nil {
		level := slog.LevelWarn
		if apierrors.IsConflict(err) { // another writer changed the Node first
			level = slog.LevelDebug
		}
		m.config.Log.Log(context.Background(), level, "failed to report node status", slog.Int("changes", len(done.Changes)), slog.Any("error", err))
		step.After(ctx, m.work, "retry node status", retryDelay, m.reconcile)
		return
	}
	if len(events) > 0 {
		m.writer.Commit(ctx, events...)
	}
	m.reconcile(ctx)
}
