package raftlog

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Stream is how servers reach each other: TLS, or plain TCP in tests. Whoever
// gets through it is taken for a server of this cluster.
type Stream interface {
	net.Listener
	// Dial connects to the address that a server is reached by.
	Dial(address string, timeout time.Duration) (net.Conn, error)
}

// Every connection begins with a greeting, so that nothing is ever said to the
// wrong server: an address may belong to another one by now, a directory may
// be of another cluster, and a server may come back with a journal that the
// others have left behind (Recover). raft itself looks at none of that, and
// would count the wrong server's answer.
type greeting struct {
	Version int
	Purpose string
	Cluster string // its name; empty: none was given
	History string // see ballot; empty: waits to be added
	From    string // server ids
	To      string

	Address    string `json:",omitempty"` // of From
	Leads      bool   `json:",omitempty"` // From is the leader
	Voter      bool   `json:",omitempty"` // purposeRaft: From counts To as a voter
	ChecksumAt uint64 `json:",omitempty"` // purposeWho: asks for the checksum after this entry
	ProbeDisk  bool   `json:",omitempty"` // purposeWho: asks for SlowDisk
}

// answer follows a greeting, and each question of purposeRead.
type answer struct {
	Refused string // why; empty: welcome
	Seq     uint64

	CatchingUp bool   `json:",omitempty"` // purposeWho, and the reason for a refusal
	LastIndex  uint64 `json:",omitempty"` // purposeWho
	Checksum   uint64 `json:",omitempty"` // purposeWho; 0: unknown
	SlowDisk   bool   `json:",omitempty"` // purposeWho
}

const (
	wireVersion = 1

	purposeRaft = "raft"
	purposeRead = "read" // the leader's read index, again and again
	purposeWho  = "who"  // the server's status

	dialTime    = 2 * time.Second
	rpcTime     = 5 * time.Second
	messageSize = 4096
)

// layer is a [raft.StreamLayer] on a Stream. It keeps raft's connections apart
// from its own.
type layer struct {
	stream  Stream
	address string
	self    func() greeting                // what this server says of itself
	check   func(greeting) error           // whether it talks to that one
	read    func() (seq uint64, err error) // answers purposeRead
	report  func(checksumAt uint64) answer // answers purposeWho
	demote  func(id string)                // is told of a voter that is catching up
	admit   func(Peer) error
	log     *slog.Logger

	slowDisk func() bool // probes the disk

	accepted chan net.Conn
	closed   chan struct{}
	running  sync.WaitGroup

	mu    sync.Mutex
	conns map[net.Conn]struct{} // all of them; nil: closed
}

var _ raft.StreamLayer = (*layer)(nil)

// make returns l ready to dial. It takes connections from listen on.
func (l *layer) make() *layer {
	l.accepted = make(chan net.Conn)
	l.closed = make(chan struct{})
	l.conns = make(map[net.Conn]struct{})
	return l
}

func (l *layer) listen() {
	for pause := time.Duration(0); ; {
		conn, err := l.stream.Accept()
		if err == nil {
			pause = 0
			if l.track(conn) {
				l.running.Go(func() { l.serve(conn) })
			}
			continue
		}
		pause = min(max(2*pause, 5*time.Millisecond), time.Second)
		select {
		case <-l.closed:
			return
		case <-time.After(pause):
			l.log.Warn("journal: cannot accept a connection from another server", "error", err)
		}
	}
}

// track remembers conn, so that Close closes it; false: it is closed already.
func (l *layer) track(conn net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conns == nil {
		conn.Close()
		return false
	}
	l.conns[conn] = struct{}{}
	return true
}

func (l *layer) drop(conn net.Conn) {
	l.mu.Lock()
	delete(l.conns, conn)
	l.mu.Unlock()
	conn.Close()
}

// tracked forgets a connection when it is closed.
type tracked struct {
	net.Conn
	layer *layer
}

func (t tracked) Close() error {
	t.layer.drop(t.Conn)
	return nil
}

// serve greets who connected.
func (l *layer) serve(conn net.Conn) {
	var from greeting
	err := conn.SetDeadline(time.Now().Add(dialTime))
	if err == nil {
		err = receive(conn, &from)
	}
	if err != nil {
		l.drop(conn) // no server, or one that went away
		return
	}
	var reply answer
	switch err := l.check(from); {
	case errors.Is(err, errCatchingUp):
		reply.Refused, reply.CatchingUp = err.Error(), true
	case errors.Is(err, errDiskStalled): // not logged: the leader retries several times a second
		reply.Refused = err.Error()
	case err != nil:
		reply.Refused = err.Error()
		l.log.Warn("journal: refused a server", "server", from.From, "error", err)
	case from.Purpose == purposeWho:
		reply = l.report(from.ChecksumAt)
		reply.SlowDisk = from.ProbeDisk && l.slowDisk()
	}
	err = send(conn, reply)
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	switch {
	case err != nil || reply.Refused != "" || from.Purpose == purposeWho:
		l.drop(conn)
	case from.Purpose == purposeRead:
		l.answerReads(conn)
	default:
		select {
		case l.accepted <- l.admitted(tracked{conn, l}, from.peer()):
		case <-l.closed:
		}
	}
}

func (l *layer) answerReads(conn net.Conn) {
	defer l.drop(conn)
	question := make([]byte, 1)
	for {
		if _, err := conn.Read(question); err != nil {
			return
		}
		var reply answer
		seq, err := l.read()
		if err != nil {
			reply.Refused = err.Error()
		}
		reply.Seq = seq
		if err := send(conn, reply); err != nil {
			return
		}
	}
}

// connect reaches server hello.To at address, and no other. It adds this server's
// identity to hello.
func (l *layer) connect(address string, hello greeting, within time.Duration) (net.Conn, answer, error) {
	var reply answer
	peer := Peer{ID: hello.To, Address: address}
	if err := l.admit(peer); err != nil {
		return nil, reply, err
	}
	within = min(within, dialTime)
	conn, err := l.stream.Dial(address, within)
	if err != nil {
		return nil, reply, err
	}
	if !l.track(conn) {
		return nil, reply, raft.ErrTransportShutdown
	}
	self := l.self()
	hello.Version, hello.From, hello.Cluster, hello.History = self.Version, self.From, self.Cluster, self.History
	hello.Address, hello.Leads = l.address, self.Leads
	err = conn.SetDeadline(time.Now().Add(within))
	if err == nil {
		err = send(conn, hello)
	}
	if err == nil {
		err = receive(conn, &reply)
	}
	if err == nil && reply.Refused != "" {
		err = fmt.Errorf("%s rejected the connection: %s", address, reply.Refused)
	}
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if err != nil {
		l.drop(conn)
		return nil, reply, err
	}
	return l.admitted(tracked{conn, l}, peer), reply, nil
}

// status asks server id at address for its status, with its checksum after entry checksumAt.
func (l *layer) status(id, address string, checksumAt uint64) (answer, error) {
	conn, reply, err := l.connect(address, greeting{To: id, Purpose: purposeWho, ChecksumAt: checksumAt}, dialTime)
	if err != nil {
		return reply, err
	}
	return reply, conn.Close()
}

// who returns nil if server id answers at address.
func (l *layer) who(id, address string) error {
	_, err := l.status(id, address, 0)
	return err
}

// Accept implements [net.Listener].
func (l *layer) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Dial implements [raft.StreamLayer]; target is a place.
func (l *layer) Dial(target raft.ServerAddress, within time.Duration) (net.Conn, error) {
	server, voter := strings.CutPrefix(string(target), voterPrefix)
	id, address, _ := strings.Cut(server, "@")
	conn, reply, err := l.connect(address, greeting{To: id, Purpose: purposeRaft, Voter: voter}, within)
	if reply.CatchingUp {
		l.demote(id)
	}
	return conn, err
}

const voterPrefix = "voter:"

// place is the address by which the transport pools connections. It keeps apart those to
// two servers, and those that a server accepted as a voter and as a non-voter.
func place(id raft.ServerID, address raft.ServerAddress, voter bool) raft.ServerAddress {
	server := string(id) + "@" + string(address)
	if voter {
		server = voterPrefix + server
	}
	return raft.ServerAddress(server)
}

// Close implements [net.Listener].
func (l *layer) Close() error {
	l.mu.Lock()
	conns := l.conns
	l.conns = nil
	l.mu.Unlock()
	if conns == nil {
		return nil
	}
	close(l.closed)
	err := l.stream.Close()
	for conn := range conns {
		conn.Close()
	}
	l.running.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// Addr implements [net.Listener].
func (l *layer) Addr() net.Addr { return addr(l.address) }

type addr string

func (addr) Network() string  { return "tcp" }
func (a addr) String() string { return string(a) }

func send(w io.Writer, message any) error {
	text, err := json.Marshal(message)
	if err != nil {
		return err
	}
	if len(text) > messageSize {
		return fmt.Errorf("message of %d bytes exceeds the limit of %d", len(text), messageSize)
	}
	_, err = w.Write(append(endian.AppendUint16(nil, uint16(len(text))), text...))
	return err
}

func receive(r io.Reader, message any) error {
	var head [2]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	size := endian.Uint16(head[:])
	if size > messageSize {
		return fmt.Errorf("message of %d bytes exceeds the limit of %d", size, messageSize)
	}
	text := make([]byte, size)
	if _, err := io.ReadFull(r, text); err != nil {
		return err
	}
	return json.Unmarshal(text, message)
}

// wire is raft's transport over a layer. It goes to where a server is now, and
// keeps what the followers answer.
type wire struct {
	*raft.NetworkTransport
	peers *peers
	where func(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress
	votes func(id raft.ServerID) bool

	resignedTerm *atomic.Uint64
}

var (
	_ raft.Transport   = (*wire)(nil)
	_ raft.WithPreVote = (*wire)(nil)
)

func newWire(l *layer, p *peers, where func(raft.ServerID, raft.ServerAddress) raft.ServerAddress, votes func(raft.ServerID) bool) *wire {
	return &wire{
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: l, MaxPool: 3, Timeout: rpcTime, Logger: raftLogger(l.log),
			// The registry has one batch in flight: nothing to pipeline, and
			// every answer passes AppendEntries below.
			MaxRPCsInFlight: 1,
		}),
		peers: p, where: where, votes: votes,
	}
}

func (w *wire) place(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	return place(id, w.where(id, configured), w.votes(id))
}

// AppendEntries implements [raft.Transport].
func (w *wire) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if req.Term == w.resignedTerm.Load() {
		return errDiskStalled
	}
	ticket := w.peers.last()
	err := w.NetworkTransport.AppendEntries(id, w.place(id, to), req, resp)
	if err == nil && resp.Term == req.Term {
		w.peers.hear(id, ticket, req, resp.Success)
	}
	return err
}

// RequestVote implements [raft.Transport].
func (w *wire) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return w.NetworkTransport.RequestVote(id, w.place(id, to), req, resp)
}

// RequestPreVote implements [raft.WithPreVote].
func (w *wire) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return w.NetworkTransport.RequestPreVote(id, w.place(id, to), req, resp)
}

// InstallSnapshot implements [raft.Transport].
func (w *wire) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	return w.NetworkTransport.InstallSnapshot(id, w.place(id, to), req, resp, data)
}

// TimeoutNow implements [raft.Transport].
func (w *wire) TimeoutNow(id raft.ServerID, to raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return w.NetworkTransport.TimeoutNow(id, w.place(id, to), req, resp)
}
