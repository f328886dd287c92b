// Package membership joins the agents of all nodes into one protoactor cluster. It runs
// protoactor's remote transport over mutual TLS and accepts only Troupe's envelope
// messages. It supplies its own identity lookup and takes a cluster provider.
// Protoactor's gossip, pub/sub and placement are never started.
//
// A connection carries messages in one direction, so two nodes that talk have two. Addresses are only hints, and
// certificates decide who a peer is. A message travels as follows:
//
//  1. [Membership.Find] resolves a node, or the leader, to its gate, the actor that receives all envelopes. The
//     [Locator] chooses the address. A node with an open connection to this one is a caller, and the address that
//     it has reported comes first, so responses reach a node that is not listed yet or has moved.
//  2. Protoactor connects when it has a message. The peer's certificate must be that of the node which is expected
//     at the address, and a server's if the node is listed as a server.
//  3. The sender reports its own address and [Config.Claim], which makes it a caller until the stream ends.
//  4. For every message, the receiver authenticates the peer ([Config.Who]) and checks its claim ([Config.Admit]).
//     A failure ends the stream. It delivers only envelopes for the gate, with the certificate's node as the sender.
//
// This package repeats no message. When a member's outgoing connection breaks, or the member leaves the provider's
// list, it calls [Config.Lost], and the next message connects again. Only the provider changes the list. One
// goroutine reports losses and then changes of the list, outside protoactor's locks, and can combine several changes.
//
// [Membership.Leave] refuses new connections before it deregisters the node, because the others confirm a
// departure with a TLS handshake.
package membership

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/asynkron/protoactor-go/cluster"
	"github.com/asynkron/protoactor-go/eventstream"
	"github.com/asynkron/protoactor-go/remote"

	"github.com/troupe-sh/troupe/cluster/pki"
)

// Config configures a Membership.
type Config struct {
	Name   string // of the cluster
	Listen string // host:port of protoactor's remote on this node
	// Advertise is the host:port that other nodes connect to. The default is the address that Listen was bound to.
	Advertise string
	Provider  Locator
	// Server is the TLS configuration for incoming connections. It must require client certificates.
	Server *tls.Config
	// Client returns the TLS configuration for connecting to a member. It must reject a peer whose certificate is
	// not for Member.Node. The other fields are unverified, and a node that is known only from its incoming
	// connection has just Node and Address.
	Client func(Member) *tls.Config
	// Who authenticates the peer of a connection. It is called for every message, because a node can be removed
	// at any time, so it must be fast.
	Who func(tls.ConnectionState) (pki.Identity, error)
	// Admit, if set, rejects a node by the address and the Claim that it has reported on its
	// connection. It is called for every message.
	Admit func(who pki.Identity, address, claim string) error
	// Claim distinguishes copies of this node that share an address. Earlier releases send none.
	Claim string
	// Gate is the path of the actor that receives envelopes. It is the same on all nodes.
	Gate string
	// Leader returns the leader's node name, or "" if it is unknown.
	Leader func() string
	// Lost, if set, is called when the connection to a node breaks or the node leaves. It must not block.
	Lost func(node string)
	Log  *slog.Logger
}

// Membership tracks the cluster's members and this node's connections to them.
type Membership struct {
	config    Config
	system    *actor.ActorSystem
	cluster   *cluster.Cluster
	localGate *actor.PID
	events    *eventstream.Subscription
	wake      chan struct{}   // signals notifyLoop
	done      chan struct{}   // closed by Leave
	ended     chan struct{}   // closed when notifyLoop returns
	loggedUp  map[string]bool // the last logged state of each connection; owned by notifyLoop
	leaveOnce sync.Once
	roster    atomic.Pointer[Roster]
	leaving   atomic.Bool // new connections are refused

	mu            sync.Mutex
	watchers      map[int]func([]Member)
	nextWatcherID int

	connMu     sync.Mutex               // guards the fields below; never held during a callback
	connEvents []connEvent              // queued for notifyLoop
	callers    map[string]caller        // by node name
	outbound   map[string]*outboundConn // by address
}

// caller is a node's incoming connection, with the address that the node has reported.
type caller struct {
	who     pki.Identity
	address string
	stream  *screenedStream
}

// connEvent records that an outgoing connection was established, or that it broke or failed.
type connEvent struct {
	address string
	up      bool
}

// Start joins the protoactor cluster. It changes system's address to the advertised one, so an actor whose PID
// is sent to other nodes must be spawned afterwards. An unusable address or configuration is an error; an
// unavailable directory is not.
func Start(system *actor.ActorSystem, c Config) (m *Membership, err error) {
	host, port, err := splitHostPort(c.Listen)
	if err != nil {
		return nil, err
	}
	m = &Membership{
		config: c, system: system, wake: make(chan struct{}, 1), done: make(chan struct{}), ended: make(chan struct{}),
		watchers: map[int]func([]Member){}, loggedUp: map[string]bool{}, callers: map[string]caller{}, outbound: map[string]*outboundConn{},
	}
	remoteConfig := remote.Configure(host, port, m.transport()...)
	remoteConfig.MaxRetryCount = 1 // protoactor sleeps after each attempt
	m.cluster = cluster.New(system, cluster.Configure(c.Name, c.Provider, lookup{m}, remoteConfig))
	m.cluster.Remote = remote.NewRemote(system, remoteConfig)
	if err := listen(m.cluster.Remote); err != nil {
		return nil, fmt.Errorf("listen for other nodes on %s: %w: free that port, or choose another", c.Listen, err)
	}
	m.localGate = system.NewLocalPID(c.Gate)
	m.cluster.IdentityLookup = m.cluster.Config.IdentityLookup
	m.events = system.EventStream.Subscribe(m.onEvent)
	if err := c.Provider.StartMember(m.cluster); err != nil {
		system.EventStream.Unsubscribe(m.events)
		stopRemote(m.cluster.Remote, m.config.Log)
		return nil, err
	}
	go m.notifyLoop()
	return m, nil
}

// serverTLS returns the TLS configuration for incoming connections. It refuses them once this node is leaving.
func (m *Membership) serverTLS() *tls.Config {
	c := m.config.Server.Clone()
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		if m.leaving.Load() {
			return nil, errors.New("this node is shutting down")
		}
		return nil, nil // use c itself
	}
	return c
}

// listen starts protoactor's server, and turns its panic on failure into an error.
func listen(r *remote.Remote) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
	}()
	r.Start()
	return nil
}

func splitHostPort(address string) (host string, port int, err error) {
	host, text, err := net.SplitHostPort(address)
	if err == nil {
		port, err = strconv.Atoi(text)
	}
	if err != nil {
		return "", 0, fmt.Errorf("invalid node-to-node address %q: %w", address, err)
	}
	return host, port, nil
}

// Members returns all known members, including this node, sorted by name.
func (m *Membership) Members() []Member { return m.config.Provider.Members() }

// Watch calls f with the current members and after each change, until stop is called. Calls do not overlap. f
// must not call Watch or stop.
func (m *Membership) Watch(f func([]Member)) (stop func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := m.nextWatcherID
	m.nextWatcherID++
	m.watchers[id] = f
	f(m.Members())
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.watchers, id)
	}
}

// Servers returns the sorted names of the members with the server role. It omits a connected member whose
// certificate is not a server's.
func (m *Membership) Servers() (nodes []string) {
	for _, member := range m.Roster().Servers() {
		if who, ok := m.outboundPeer(m.address(member.Node)); !ok || who.Server {
			nodes = append(nodes, member.Node)
		}
	}
	return nodes
}

// Find returns the gate of the node that hosts an identity, or nil if it is unknown.
func (m *Membership) Find(identity, kind string) *actor.PID { return m.cluster.Get(identity, kind) }

// Gate returns the PID of a node's gate, or nil if the node is unknown.
func (m *Membership) Gate(node string) *actor.PID { return m.Find(node, Machine) }

// onEvent only queues work for notifyLoop, because it runs on the publisher's goroutine, under protoactor's
// locks.
func (m *Membership) onEvent(event any) {
	switch e := event.(type) {
	case Changed: // only wakes notifyLoop
	case *remote.EndpointConnectedEvent:
		m.queueConnEvent(connEvent{e.Address, true})
	case *remote.EndpointTerminatedEvent:
		m.queueConnEvent(connEvent{e.Address, false})
	default:
		return
	}
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

func (m *Membership) queueConnEvent(l connEvent) {
	m.connMu.Lock()
	defer m.connMu.Unlock()
	m.connEvents = append(m.connEvents, l)
}

// notifyLoop delivers changes to the watchers and to Config.Lost until Leave.
func (m *Membership) notifyLoop() {
	defer close(m.ended)
	last := newRoster(nil)
	for {
		select {
		case <-m.done:
			return
		case <-m.wake:
			last = m.notifyChanges(last)
		}
	}
}

// notifyChanges reports the changes since last, and returns the current roster.
func (m *Membership) notifyChanges(last *Roster) *Roster {
	m.connMu.Lock()
	connEvents := m.connEvents
	m.connEvents = nil
	m.connMu.Unlock()
	current := m.Roster()
	broken := m.logConnections(connEvents, current)
	if m.config.Lost != nil {
		for _, node := range lostNodes(last, current, broken) {
			m.config.Lost(node)
		}
	}
	if current == last { // a new leader gets here once for each node that connects
		return current
	}
	for address := range m.loggedUp {
		if _, isMember := current.withAddress(address); !isMember {
			delete(m.loggedUp, address)
		}
	}
	if slices.EqualFunc(last.all, current.all, Member.Equal) {
		return current
	}
	m.logChanges(last, current)
	m.mu.Lock()
	defer m.mu.Unlock()
	for id := range m.nextWatcherID { // in the order of registration
		if f := m.watchers[id]; f != nil {
			f(current.all)
		}
	}
	return current
}

// logChanges logs the members that were added or removed.
func (m *Membership) logChanges(last, now *Roster) {
	for _, member := range now.all {
		was, _ := last.Named(member.Node)
		known := was.Equal(member) || slices.ContainsFunc(last.all, member.Equal) // several members can share a name
		if !known {
			m.config.Log.Info("node added to the member list", "peer", member.Node, "address", member.Address)
		}
	}
	for _, node := range lostNodes(last, now, nil) {
		m.config.Log.Info("node removed from the member list", "peer", node)
	}
}

// addCaller records the address that a node has reported on its incoming stream.
func (m *Membership) addCaller(who pki.Identity, address string, s *screenedStream) {
	m.connMu.Lock()
	defer m.connMu.Unlock()
	m.callers[who.Node] = caller{who, address, s}
}

// removeCaller forgets the address that was reported on s.
func (m *Membership) removeCaller(s *screenedStream) {
	m.connMu.Lock()
	defer m.connMu.Unlock()
	maps.DeleteFunc(m.callers, func(_ string, c caller) bool { return c.stream == s })
}

// memberAt returns the member that is listed with that address, or else a node that is located there.
func (m *Membership) memberAt(address string) (Member, bool) {
	if member, ok := m.Roster().withAddress(address); ok {
		return member, true
	}
	if node, ok := m.callerAt(address); ok {
		return Member{Node: node, Address: address}, true
	}
	for _, member := range m.Members() {
		if m.address(member.Node) == address {
			return Member{Node: member.Node, Address: address}, true
		}
	}
	return Member{}, false
}

// callerAt returns a connected node that has reported that address.
func (m *Membership) callerAt(address string) (string, bool) {
	m.connMu.Lock()
	defer m.connMu.Unlock()
	for node, c := range m.callers {
		if c.address == address {
			return node, true
		}
	}
	return "", false
}

// Caller returns the address for actor messages that a node has reported on its open connection to this
// one; "" if it has none. It ignores a connection that Config.Admit now rejects, because the connection
// from a node's previous address stays open until it times out.
func (m *Membership) Caller(node string) string {
	m.connMu.Lock()
	c, ok := m.callers[node]
	m.connMu.Unlock()
	if admit := m.config.Admit; ok && admit != nil && admit(c.who, c.address, c.stream.claim) != nil {
		return ""
	}
	return c.address
}

// address returns a node's address for actor messages.
func (m *Membership) address(node string) string {
	return m.config.Provider.LocateActors(node, m.Caller(node))
}

// logConnections logs each change of a connection's state once, and returns the addresses of broken
// connections.
func (m *Membership) logConnections(events []connEvent, members *Roster) (broken []string) {
	for _, event := range events {
		if !event.up {
			broken = append(broken, event.address)
		}
		member, isMember := members.withAddress(event.address)
		wasUp, logged := m.loggedUp[event.address]
		unchanged := logged && wasUp == event.up
		if !isMember || unchanged {
			continue
		}
		m.loggedUp[event.address] = event.up
		if event.up {
			m.config.Log.Info("connected to a node", "peer", member.Node, "address", event.address)
		} else {
			m.config.Log.Warn("a node is unreachable; retrying with the next message for it", "peer", member.Node, "address", event.address)
		}
	}
	return broken
}

// lostNodes returns the nodes that are no longer members or whose connections broke.
func lostNodes(last, now *Roster, broken []string) (nodes []string) {
	if now != last {
		for _, member := range last.all {
			if _, is := now.Named(member.Node); !is {
				nodes = append(nodes, member.Node)
			}
		}
	}
	for _, address := range broken {
		for _, roster := range []*Roster{last, now} {
			if member, is := roster.withAddress(address); is {
				nodes = append(nodes, member.Node)
			}
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// Leave deregisters this node and closes its connections. Later calls do nothing.
func (m *Membership) Leave() (err error) {
	m.leaveOnce.Do(func() {
		close(m.done)
		<-m.ended
		m.system.EventStream.Unsubscribe(m.events)
		m.leaving.Store(true)
		const graceful = true
		err = m.config.Provider.Shutdown(graceful)
		stopRemote(m.cluster.Remote, m.config.Log)
	})
	return err
}
