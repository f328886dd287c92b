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

	"github.com/troupe-sh/troupe/internal/backoff"
)

// Stream carries connections between servers: TLS, or plain TCP in tests. It must authenticate peers,
// because every connection is trusted to come from a server of this cluster.
type Stream interface {
	net.Listener
	// Dial connects to a server's advertised address. The connection should buffer little unsent data, because
	// a completed Write counts as progress.
	Dial(address string, timeout time.Duration) (net.Conn, error)
}

// handshake opens every connection, so that no RPC reaches the wrong server: an address may have been
// reassigned, a data directory may belong to another cluster, or a server may return with a log that
// Reset has superseded. Raft checks none of this, and would count the wrong server's response.
type handshake struct {
	Version int
	Purpose string
	Cluster string // empty if the cluster has no name
	History string // the log's random ID, like etcd's cluster ID; empty until the server is added
	From    string // server IDs
	To      string

	Address    string `json:",omitempty"` // of From
	Claim      string `json:",omitempty"` // From's Options.Claim, which distinguishes copies of a server
	Leads      bool   `json:",omitempty"` // From is the leader
	Voter      bool   `json:",omitempty"` // purposeRaft: From counts To as a voter
	ChecksumAt uint64 `json:",omitempty"` // purposeStatus: requests the checksum after this entry
	ProbeDisk  bool   `json:",omitempty"` // purposeStatus: requests SlowDisk
}

// response is the reply to a handshake, and to each read index request.
type response struct {
	Refused string // reason for a rejection; empty on success
	Seq     uint64

	Claim      string `json:",omitempty"` // of the server that replies to a handshake
	CatchingUp bool   `json:",omitempty"` // purposeStatus, and the reason for a refusal
	LastIndex  uint64 `json:",omitempty"` // purposeStatus
	Checksum   uint64 `json:",omitempty"` // purposeStatus; 0: unknown
	SlowDisk   bool   `json:",omitempty"` // purposeStatus
}

const (
	wireVersion = 1

	purposeRaft   = "raft"
	purposeRead   = "read" // a series of read index requests
	purposeStatus = "who"  // one status request

	dialTimeout    = 2 * time.Second
	rpcTimeout     = 5 * time.Second // without progress
	maxMessageSize = 4096
)

// streamLayer is a [raft.StreamLayer] on a Stream. After the handshake it passes Raft connections to
// Accept, and serves status and read index connections itself.
type streamLayer struct {
	stream      Stream
	address     string
	claim       string
	self        func() handshake                 // returns this server's identity
	check       func(handshake) error            // accepts or rejects a peer
	readIndex   func() (seq uint64, err error)   // serves purposeRead
	localStatus func(checksumAt uint64) response // serves purposeStatus
	demote      func(id string)                  // called for a voter that is catching up
	admit       func(Peer) error
	log         *slog.Logger

	slowDisk func() bool // probes the disk

	accepted chan net.Conn
	closed   chan struct{}
	running  sync.WaitGroup

	mu       sync.Mutex
	conns    map[net.Conn]struct{}             // open connections; nil after Close
	prepared map[raft.ServerAddress][]net.Conn // by poolKey; see preparePromotion
}

var _ raft.StreamLayer = (*streamLayer)(nil)

// init prepares l for dialing. It accepts no connections until listen runs.
func (l *streamLayer) init() *streamLayer {
	l.accepted = make(chan net.Conn)
	l.closed = make(chan struct{})
	l.conns = make(map[net.Conn]struct{})
	l.prepared = make(map[raft.ServerAddress][]net.Conn)
	return l
}

func (l *streamLayer) listen() {
	for pause := time.Duration(0); ; {
		conn, err := l.stream.Accept()
		if err == nil {
			pause = 0
			if l.track(conn) {
				l.running.Go(func() { l.serve(conn) })
			}
			continue
		}
		pause = backoff.Next(pause, 5*time.Millisecond, time.Second)
		select {
		case <-l.closed:
			return
		case <-time.After(pause):
			l.log.Warn("journal: cannot accept a connection from another server", "error", err)
		}
	}
}

// track registers conn for Close. If l is already closed, it closes conn and returns false.
func (l *streamLayer) track(conn net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conns == nil {
		conn.Close()
		return false
	}
	l.conns[conn] = struct{}{}
	return true
}

func (l *streamLayer) drop(conn net.Conn) {
	l.mu.Lock()
	delete(l.conns, conn)
	l.mu.Unlock()
	conn.Close()
}

// trackedConn unregisters itself on Close.
type trackedConn struct {
	net.Conn
	layer *streamLayer
}

func (t trackedConn) Close() error {
	t.layer.drop(t.Conn)
	return nil
}

// serve checks an incoming connection's handshake and dispatches it by purpose.
func (l *streamLayer) serve(conn net.Conn) {
	var from handshake
	err := conn.SetDeadline(time.Now().Add(dialTimeout))
	if err == nil {
		err = readMessage(conn, &from)
	}
	if err != nil {
		l.drop(conn) // not a server, or it disconnected
		return
	}
	var reply response
	switch err := l.check(from); {
	case errors.Is(err, errCatchingUp):
		reply.Refused, reply.CatchingUp = err.Error(), true
	case errors.Is(err, errDiskStalled): // not logged: the leader retries several times a second
		reply.Refused = err.Error()
	case err != nil:
		reply.Refused = err.Error()
		l.log.Warn("journal: refused a server", "server", from.From, "error", err)
	case from.Purpose == purposeStatus:
		reply = l.localStatus(from.ChecksumAt)
		reply.SlowDisk = from.ProbeDisk && l.slowDisk()
	}
	reply.Claim = l.claim
	err = writeMessage(conn, reply)
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	switch {
	case err != nil || reply.Refused != "" || from.Purpose == purposeStatus:
		l.drop(conn)
	case from.Purpose == purposeRead:
		l.serveReadIndex(conn)
	default:
		select {
		case l.accepted <- l.withAdmitCheck(trackedConn{conn, l}, from.peer()):
		case <-l.closed:
		}
	}
}

func (l *streamLayer) serveReadIndex(conn net.Conn) {
	defer l.drop(conn)
	request := make([]byte, 1)
	for {
		if _, err := conn.Read(request); err != nil {
			return
		}
		var reply response
		seq, err := l.readIndex()
		if err != nil {
			reply.Refused = err.Error()
		}
		reply.Seq = seq
		if err := writeMessage(conn, reply); err != nil {
			return
		}
	}
}

// connect dials address and sends hello with this server's identity. Only server hello.To accepts it.
func (l *streamLayer) connect(address string, hello handshake, timeout time.Duration) (net.Conn, response, error) {
	var reply response
	peer := Peer{ID: hello.To, Address: address}
	if err := l.admit(peer); err != nil {
		return nil, reply, err
	}
	timeout = min(timeout, dialTimeout)
	conn, err := l.stream.Dial(address, timeout)
	if err != nil {
		return nil, reply, err
	}
	if !l.track(conn) {
		return nil, reply, raft.ErrTransportShutdown
	}
	self := l.self()
	hello.Version, hello.From, hello.Cluster, hello.History = self.Version, self.From, self.Cluster, self.History
	hello.Address, hello.Claim, hello.Leads = l.address, l.claim, self.Leads
	err = conn.SetDeadline(time.Now().Add(timeout))
	if err == nil {
		err = writeMessage(conn, hello)
	}
	if err == nil {
		err = readMessage(conn, &reply)
	}
	if err == nil && reply.Refused != "" {
		err = fmt.Errorf("%s rejected the connection: %s", address, reply.Refused)
	}
	if err == nil {
		peer.Claim = reply.Claim
		err = l.admit(peer)
	}
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if err != nil {
		l.drop(conn)
		return nil, reply, err
	}
	return l.withAdmitCheck(trackedConn{conn, l}, peer), reply, nil
}

// status asks server id at address for its status, with its checksum after entry checksumAt.
func (l *streamLayer) status(id, address string, checksumAt uint64) (response, error) {
	conn, reply, err := l.connect(address, handshake{To: id, Purpose: purposeStatus, ChecksumAt: checksumAt}, dialTimeout)
	if err != nil {
		return reply, err
	}
	return reply, conn.Close()
}

// ping returns nil if server id responds at address.
func (l *streamLayer) ping(id, address string) error {
	_, err := l.status(id, address, 0)
	return err
}

// Accept implements [net.Listener].
func (l *streamLayer) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Dial implements [raft.StreamLayer]. target is a poolKey.
func (l *streamLayer) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if conn := l.takePrepared(target); conn != nil {
		return &progressConn{Conn: conn, timeout: timeout}, nil
	}
	server, voter := strings.CutPrefix(string(target), voterPrefix)
	id, address, _ := strings.Cut(server, "@")
	conn, reply, err := l.connect(address, handshake{To: id, Purpose: purposeRaft, Voter: voter}, timeout)
	if reply.CatchingUp {
		l.demote(id)
	}
	if err != nil {
		return nil, err
	}
	return &progressConn{Conn: conn, timeout: timeout}, nil
}

const voterPrefix = "voter:"

// poolKey returns the address by which the transport pools connections. It includes the server's ID
// and suffrage, so that a connection is reused only for the handshake that opened it.
func poolKey(id raft.ServerID, address raft.ServerAddress, voter bool) raft.ServerAddress {
	server := string(id) + "@" + string(address)
	if voter {
		server = voterPrefix + server
	}
	return raft.ServerAddress(server)
}

// Close implements [net.Listener].
func (l *streamLayer) Close() error {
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
func (l *streamLayer) Addr() net.Addr { return addr(l.address) }

type addr string

func (addr) Network() string  { return "tcp" }
func (a addr) String() string { return string(a) }

// writeMessage writes message as JSON after a 16-bit length.
func writeMessage(w io.Writer, message any) error {
	text, err := json.Marshal(message)
	if err != nil {
		return err
	}
	if len(text) > maxMessageSize {
		return fmt.Errorf("message of %d bytes exceeds the limit of %d", len(text), maxMessageSize)
	}
	_, err = w.Write(append(endian.AppendUint16(nil, uint16(len(text))), text...))
	return err
}

func readMessage(r io.Reader, message any) error {
	var header [2]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return err
	}
	size := endian.Uint16(header[:])
	if size > maxMessageSize {
		return fmt.Errorf("message of %d bytes exceeds the limit of %d", size, maxMessageSize)
	}
	text := make([]byte, size)
	if _, err := io.ReadFull(r, text); err != nil {
		return err
	}
	return json.Unmarshal(text, message)
}

// raftTransport wraps Raft's network transport. It dials each server's current address, records the
// followers' responses, and sends no AppendEntries in a term in which the leader has resigned.
type raftTransport struct {
	*raft.NetworkTransport
	followers *progressTracker
	backlogs  *backlogTracker
	resolve   func(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress
	isVoter   func(id raft.ServerID) bool
	incoming  chan raft.RPC // from Journal.forwardRPCs

	resignedTerm  *atomic.Uint64
	canReplaceLog func(last uint64) bool

	mayAwait    func(id raft.ServerID, term uint64) bool
	unreachable sync.Map // the IDs of the servers that have not responded since replication failed
}

var (
	_ raft.Transport   = (*raftTransport)(nil)
	_ raft.WithPreVote = (*raftTransport)(nil)
)

func newRaftTransport(l *streamLayer, p *progressTracker, resolve func(raft.ServerID, raft.ServerAddress) raft.ServerAddress, isVoter func(raft.ServerID) bool) *raftTransport {
	return &raftTransport{
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: l, MaxPool: 3, Timeout: rpcTimeout, Logger: raftLogger(l.log),
			// Disables pipelining: the journal's writer has only one batch in flight, and every response must pass through
			// AppendEntries below.
			MaxRPCsInFlight: 1,
		}),
		followers: p, resolve: resolve, isVoter: isVoter, incoming: make(chan raft.RPC),
	}
}

func (w *raftTransport) target(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	return poolKey(id, w.resolve(id, configured), w.isVoter(id))
}

// Consumer implements [raft.Transport].
func (w *raftTransport) Consumer() <-chan raft.RPC { return w.incoming }

// AppendEntries implements [raft.Transport].
func (w *raftTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if req.Term == w.resignedTerm.Load() {
		return errDiskStalled
	}
	// Raft reads from req which entries the follower has stored, and sends the others next.
	req.Entries = limitEntries(req.Entries)
	readID := w.followers.lastReadID()
	err := w.NetworkTransport.AppendEntries(id, w.target(id, to), req, resp)
	if err == nil && resp.Term == req.Term {
		w.followers.recordResponse(id, readID, req, resp.Success)
		if resp.Success && !isHeartbeat(req) {
			w.backlogs.recordAppend(id, req.PrevLogEntry+uint64(len(req.Entries)), req.LeaderCommitIndex)
		}
	}
	if err == nil {
		w.unreachable.Delete(id)
	} else if !isHeartbeat(req) {
		w.awaitFollower(id, req.Term)
	}
	if err == nil && w.mustRepeat(req, resp) {
		return errFollowerCannotWrite
	}
	return err
}

// RequestVote implements [raft.Transport].
func (w *raftTransport) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return w.NetworkTransport.RequestVote(id, w.target(id, to), req, resp)
}

// RequestPreVote implements [raft.WithPreVote].
func (w *raftTransport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return w.NetworkTransport.RequestPreVote(id, w.target(id, to), req, resp)
}

// InstallSnapshot implements [raft.Transport].
func (w *raftTransport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	return w.NetworkTransport.InstallSnapshot(id, w.target(id, to), req, resp, w.backlogs.trackSnapshot(id, data, req.Size))
}

// TimeoutNow implements [raft.Transport].
func (w *raftTransport) TimeoutNow(id raft.ServerID, to raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return w.NetworkTransport.TimeoutNow(id, w.target(id, to), req, resp)
}
