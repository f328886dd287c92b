// Package join implements the gRPC service Cluster and its client on the nodes: joining and
// leaving, the renewal of node certificates, users' credentials, and the rotation of the CA.
package join

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/lru"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/messages"
)

// Config configures a Server.
type Config struct {
	Store    *pki.Store   // with the CA's key
	SealPath string       // the file of encryption keys, which a joining server receives
	Hub      *journal.Hub // this server's local replica of the cluster state
	// Commit sends a command to the registry (the actor that orders all writes), like storage.Config.Commit.
	Commit func(context.Context, *command.Commit) (*command.Committed, error)
	// Verify waits until Hub has every write that was committed before the call.
	Verify func(context.Context) error
	// Servers returns the IDs in the Raft configuration.
	Servers func() []string
	// Voters returns the IDs of those Servers that vote; nil: all do.
	Voters func() []string
	// Former returns the Raft ID of a server whose Node was deleted, or "" for any other machine ID.
	Former func(machine string) string
	// Unseated asks the other servers whether this server has been removed from Raft.
	Unseated func(context.Context) bool
	// TokenServers returns the addresses for a join token; nil: tokens have none.
	TokenServers func() []netip.AddrPort
	// ClientServers returns the addresses for a kubeconfig; nil: the client lists the members.
	ClientServers func() []netip.AddrPort
	// Mesh is the server's part in the WireGuard mesh; nil on a single node.
	Mesh ServerMesh
	// Local is the identity of callers on the unix socket. The zero value has no permissions.
	Local pki.Identity
	Log   *slog.Logger
	Now   func() time.Time // nil: time.Now
}

// Server implements [messages.ClusterServer].
type Server struct {
	messages.UnimplementedClusterServer
	config         Config
	recordAttempts *lru.Cache // credential ID to the time of the last attempt to record it
}

// NewServer returns a Server.
func NewServer(c Config) *Server {
	if c.Now == nil {
		c.Now = time.Now
	}
	return &Server{config: c, recordAttempts: lru.New(1024)}
}

// errToken is the only error for a rejected token. Distinguishing wrong, expired and used tokens would help an
// attacker to guess.
var errToken = status.Error(codes.Unauthenticated, "the join token is not valid: it is wrong, has expired or was used; create another with \"troupe token create\" on a server")

// TokenAnnotation records the ID, role, proof and expiry of the token with which a Node joined, so that the
// node can retry if the response was lost.
const TokenAnnotation = "troupe.sh/join-token"

const (
	labelsMax = 64
	taintsMax = 64
	textMax   = 256 // of an address or a version

	providerIDMax = 2048
)

// joinRequest is a validated Join message.
type joinRequest struct {
	token     pki.Token
	key       *ecdsa.PublicKey
	machineID string // derived from key; identifies the host
	address   netip.Addr
	agentAddr netip.AddrPort // the address with the port of the agent
	node      *corev1.Node   // the Node to create, without the fields that depend on the token
	nodeTime  time.Time      // the joining node's clock

	greeting     []byte             // random bytes that the node sends back in the reachability check
	announcement *mesh.Announcement // the node's WireGuard parameters; nil if it has none
}

func parseJoin(m *messages.Join) (joinRequest, error) {
	var r joinRequest
	var err error
	if r.token, err = pki.ParseToken(m.Token); err != nil {
		return r, errToken
	}
	if r.key, err = pki.ParseRequest(m.CertificateRequest); err != nil {
		return r, status.Error(codes.InvalidArgument, err.Error())
	}
	public, err := x509.MarshalPKIXPublicKey(r.key)
	if err != nil {
		return r, status.Error(codes.InvalidArgument, err.Error())
	}
	r.machineID = pki.MachineID(public)
	r.nodeTime = m.Now.AsTime()
	if err := pki.CheckNodeName(m.Node); err != nil {
		return r, status.Error(codes.InvalidArgument, err.Error())
	}
	r.address, err = netip.ParseAddr(m.Address)
	if err != nil || !r.address.Is4() || r.address.IsUnspecified() {
		return r, status.Errorf(codes.InvalidArgument, "address %q: must be the IPv4 address at which other nodes reach this node", m.Address[:min(len(m.Address), textMax)])
	}
	if m.Port == 0 || m.Port > math.MaxUint16 {
		return r, status.Errorf(codes.InvalidArgument, "port %d: must be the port at which other nodes reach this node's agent", m.Port)
	}
	r.agentAddr = netip.AddrPortFrom(r.address, uint16(m.Port))
	if len(m.Labels) > labelsMax || len(m.Taints) > taintsMax || len(m.Version) > textMax || len(m.ProviderId) > providerIDMax {
		return r, status.Errorf(codes.InvalidArgument, "at most %d labels, %d taints, %d bytes of version and %d bytes of provider ID", labelsMax, taintsMax, textMax, providerIDMax)
	}
	r.greeting = m.Greeting
	if len(r.greeting) > textMax {
		return r, status.Errorf(codes.InvalidArgument, "the greeting is longer than %d bytes", textMax)
	}
	if m.Wireguard != "" {
		a, err := mesh.ParseAnnouncement(m.Wireguard)
		if err != nil {
			return r, status.Errorf(codes.InvalidArgument, "the WireGuard announcement is invalid: %v", err)
		}
		r.announcement = &a
	}
	if err := rights.MayLabel(nil, m.Labels); err != nil {
		return r, status.Error(codes.InvalidArgument, err.Error())
	}
	node := &corev1.Node{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
		ObjectMeta: metav1.ObjectMeta{Name: m.Node, Labels: m.Labels},
		Spec:       corev1.NodeSpec{ProviderID: m.ProviderId},
	}
	for _, t := range m.Taints {
		node.Spec.Taints = append(node.Spec.Taints, corev1.Taint{Key: t.GetKey(), Value: t.GetValue(), Effect: corev1.TaintEffect(t.GetEffect())})
	}
	prepared, err := strategy.Prepare(node)
	if err != nil {
		return r, status.Error(codes.InvalidArgument, err.Error())
	}
	r.node = prepared.(*corev1.Node)
	r.node.Status = corev1.NodeStatus{
		Addresses: []corev1.NodeAddress{
			{Type: corev1.NodeInternalIP, Address: r.address.String()}, {Type: corev1.NodeHostName, Address: m.Node},
		},
		NodeInfo: corev1.NodeSystemInfo{KubeletVersion: m.Version},
	}
	return r, nil
}

func joinAuthor(machine string) command.Author { return command.Author{Actor: "join/" + machine} }

// Join implements [messages.ClusterServer]. It binds the token to the host's key with a conditional update,
// creates the Node with the host's machine ID, and deletes the token by UID. If it is interrupted after any
// step, the same host can resume, and no other can.
func (s *Server) Join(ctx context.Context, m *messages.Join) (*messages.Joined, error) {
	if _, err := tlsState(ctx); err != nil {
		return nil, err
	}
	r, err := parseJoin(m)
	if err != nil {
		return nil, err
	}
	const tries = 5 // only conflicts with other writers are retried
	for range tries {
		var role pki.Role
		role, err = s.admit(ctx, r)
		if err == nil {
			return s.joinResponse(ctx, r, role)
		}
		if !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) && !apierrors.IsAlreadyExists(err) {
			break
		}
	}
	return nil, s.toStatus("join", r.node.Name, err)
}

// authorize checks the token and the name of a request. node is nil unless the host has its Node
// already. t is nil if the host has completed its join, and only needs the response again.
func (s *Server) authorize(ctx context.Context, r joinRequest) (role pki.Role, t *token, node *corev1.Node, err error) {
	if err := s.config.Verify(ctx); err != nil {
		return "", nil, nil, unavailable(err)
	}
	if t, err = s.findToken(r.token.ID); err != nil {
		return "", nil, nil, err
	}
	node, joinedAs, err := s.findExistingNodes(r)
	if err != nil {
		return "", nil, nil, err
	}
	if t != nil {
		return t.role, t, node, s.checkToken(r, t, node, joinedAs)
	}
	role, ok := alreadyJoined(node, r, s.config.Now())
	if !ok {
		return "", nil, nil, errToken
	}
	return role, nil, node, nil
}

// checkToken validates r against the stored token t. node and joinedAs are the results of findExistingNodes.
func (s *Server) checkToken(r joinRequest, t *token, node *corev1.Node, joinedAs string) error {
	now := s.config.Now()
	expired := !now.Before(t.expires)
	boundToOtherHost := t.boundMachineID != "" && t.boundMachineID != r.machineID
	if !r.token.Proves(t.id, t.role, t.proof) || expired || boundToOtherHost {
		return errToken
	}
	if err := errors.Join(pki.Clocks(now, r.nodeTime), features.CheckJoin(s.config.Hub, r.node)); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	switch {
	case joinedAs != "" && joinedAs != r.node.Name:
		return status.Errorf(codes.AlreadyExists, "this host has already joined as node %q: use that name, or delete that node first", joinedAs)
	case t.boundMachineID != "" && t.boundNode != r.node.Name:
		return status.Errorf(codes.AlreadyExists, "this host has started to join as node %q with this token: use that name, or another token", t.boundNode)
	case node != nil && joinedAs == "":
		return status.Errorf(codes.AlreadyExists, "node %q belongs to another host: choose another --name, or delete that node first if it is permanently lost", r.node.Name)
	}
	return nil
}

// admit makes the host a member, and returns the role that its token has.
func (s *Server) admit(ctx context.Context, r joinRequest) (pki.Role, error) {
	role, t, node, err := s.authorize(ctx, r)
	if err != nil || t == nil {
		return role, err // without t, the host has joined already
	}
	if node == nil {
		if err := s.checkReachable(ctx, r); err != nil {
			return "", err
		}
	}
	if t.boundMachineID == "" {
		if err := s.bindToken(ctx, *t, r.machineID, r.node.Name); err != nil {
			return "", err
		}
		// Clean up expired tokens only now that the caller is authenticated. A failure does not block the join.
		if _, err := s.pruneAndListTokens(ctx, joinAuthor(r.machineID)); err != nil {
			s.config.Log.Debug("remove expired tokens", slog.Any("error", err))
		}
	}
	tokenAnnotation := strings.Join([]string{t.id, string(t.role), t.proof, t.expires.UTC().Format(time.RFC3339)}, " ")
	if err := s.registerNode(ctx, node, r, t.role, tokenAnnotation); err != nil {
		return "", err
	}
	return t.role, s.removeToken(ctx, *t, joinAuthor(r.machineID))
}

// findExistingNodes returns the Node with the requested name, and the name of the Node with the caller's machine ID.
// Either can be missing.
func (s *Server) findExistingNodes(r joinRequest) (node *corev1.Node, joinedAs string, err error) {
	nodes, err := journal.List[*corev1.Node](s.config.Hub, "")
	if err != nil {
		return nil, "", err
	}
	for _, n := range nodes {
		if n.Name == r.node.Name {
			node = n
		}
		if n.Annotations[pki.MachineAnnotation] == r.machineID {
			joinedAs = n.Name
		}
	}
	return node, joinedAs, nil
}

// alreadyJoined reports whether the host has joined with this same token, which has not expired.
func alreadyJoined(node *corev1.Node, r joinRequest, now time.Time) (pki.Role, bool) {
	if node == nil || node.Annotations[pki.MachineAnnotation] != r.machineID {
		return "", false
	}
	parts := strings.Split(node.Annotations[TokenAnnotation], " ")
	if len(parts) != 4 {
		return "", false
	}
	id, roleText, proof, expiry := parts[0], parts[1], parts[2], parts[3]
	role, err := pki.ParseRole(roleText)
	expires, timeErr := time.Parse(time.RFC3339, expiry)
	wellFormed := err == nil && timeErr == nil
	ok := wellFormed && now.Before(expires) && r.token.Proves(id, role, proof)
	return role, ok
}

// registerNode creates the Node, or updates it if the host already has one.
func (s *Server) registerNode(ctx context.Context, node *corev1.Node, r joinRequest, role pki.Role, tokenAnnotation string) error {
	c := command.Change{Op: command.Create, Key: api.KeyOf(r.node)}
	want := r.node.DeepCopy()
	if node != nil {
		c.Op = command.Update
		c.UID = node.UID
		c.Version = api.VersionOf(node)
		want = node.DeepCopy()
	}
	setIdentityAndRole(want, r.machineID, role)
	address := r.agentAddress(want)
	if address != "" {
		want.Annotations[api.AddressAnnotation] = address
	}
	if role.IsServer() {
		want.Annotations[api.JournalAnnotation] = r.machineID // its Raft server ID
	}
	if r.announcement != nil {
		want.Annotations[mesh.Annotation] = r.announcement.String()
	}
	want.Annotations[TokenAnnotation] = tokenAnnotation
	c.Object = want
	written, err := s.commitChange(ctx, joinAuthor(r.machineID), c)
	if err == nil && address == "" && node == nil { // creating the Node assigned its pod CIDR, so the address is known now
		return s.registerNode(ctx, written.(*corev1.Node), r, role, tokenAnnotation)
	}
	return err
}

// agentAddress returns where other nodes will reach the agent of n. In the WireGuard mesh that follows
// from the pod CIDR, and is "" until n has one.
func (r joinRequest) agentAddress(n *corev1.Node) string {
	switch pods := mesh.PodCIDR(n); {
	case r.announcement == nil:
		return r.agentAddr.String()
	case pods.IsValid():
		return netip.AddrPortFrom(mesh.Address(pods), r.agentAddr.Port()).String()
	}
	return ""
}

// Enrol records this server's machine ID and role in its own Node, which may date from a single-node cluster.
// It creates newNode if there is no Node. It is idempotent, and retries until ctx ends while there is no leader.
//
// Only the first server of a cluster may call it. The others get their Node by joining, and must lose their
// permissions when it is deleted.
func (s *Server) Enrol(ctx context.Context, newNode *corev1.Node) error {
	for wait := commitRetry; ; wait = backoff.Next(wait, commitRetry, commitRetryMax) {
		err := s.tryToEnrol(ctx, newNode)
		switch {
		case apierrors.IsConflict(err), apierrors.IsAlreadyExists(err), apierrors.IsNotFound(err): // a concurrent write: retry
		case apierrors.IsServiceUnavailable(err), apierrors.IsTooManyRequests(err):
			s.config.Log.Debug("this server's Node object is not registered yet", slog.Any("error", err))
		default:
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(wait):
		}
	}
}

func (s *Server) tryToEnrol(ctx context.Context, newNode *corev1.Node) error {
	self := s.config.Store.Identity()
	key := journal.Key[*corev1.Node]("", self.Node)
	syncErr := s.config.Verify(ctx)
	c := command.Change{Op: command.Create, Key: key}
	want := newNode.DeepCopy()
	node, err := journal.Lookup[*corev1.Node](s.config.Hub, key)
	if err != nil {
		return err
	}
	if node != nil {
		switch machine := node.Annotations[pki.MachineAnnotation]; {
		case machine == self.Machine:
			return nil // already enrolled, so no leader is needed
		case machine != "" && syncErr == nil:
			return fmt.Errorf("node %q belongs to another host (ID %s; this host's is %s): choose another --name, or delete that node first if it is permanently lost", self.Node, machine, self.Machine)
		}
		c.Op = command.Update
		c.UID = node.UID
		c.Version = api.VersionOf(node)
		want = node.DeepCopy()
	}
	if syncErr != nil {
		return unavailable(syncErr)
	}
	want.Name = self.Node
	setIdentityAndRole(want, self.Machine, pki.RoleServer)
	c.Object = want
	_, err = s.commitChange(ctx, joinAuthor(self.Machine), c)
	return err
}

// joinResponse issues an admitted node's certificate and builds the response.
func (s *Server) joinResponse(ctx context.Context, r joinRequest, role pki.Role) (*messages.Joined, error) {
	ca := s.config.Store.Authority()
	c, err := ca.Machine(pki.Identity{Node: r.node.Name, Server: role.IsServer()}, r.key, s.config.Now(), r.address)
	if err != nil {
		return nil, s.toStatus("join", r.node.Name, err)
	}
	cluster := s.config.Store.Cluster()
	m := &messages.Joined{
		Certificate: c.Raw, Ca: ca.Certificate().Raw, CaState: ca.State.Signed(), Cluster: cluster.Name,
		PodCidr: cluster.Pods.String(), ServiceCidr: cluster.Services.String(), Domain: cluster.Domain,
		RequiredFeatures: features.Enabled(s.config.Hub),
	}
	if cluster.Network != (clusternet.Options{}) {
		if m.Network, err = json.Marshal(cluster.Network); err != nil {
			return nil, s.toStatus("join", r.node.Name, err)
		}
	}
	if r.announcement != nil {
		if m.Mesh, err = s.topology(ctx); err != nil {
			return nil, s.toStatus("join", r.node.Name, err)
		}
	}
	if role.IsServer() {
		m.SealingKeys, err = seal.Export(s.config.SealPath)
		if err == nil {
			m.CaKey, err = s.config.Store.ExportKeys(ca.State)
		}
		if err != nil {
			return nil, s.toStatus("join", r.node.Name, err)
		}
	}
	s.config.Log.Info("a node has joined", slog.String("node", r.node.Name), slog.String("machine", r.machineID), slog.String("role", string(role)))
	return m, nil
}

// tlsState returns the TLS state of a call, or an error if it did not use TLS.
func tlsState(ctx context.Context) (tls.ConnectionState, error) {
	if p, ok := peer.FromContext(ctx); ok {
		if t, ok := p.AuthInfo.(credentials.TLSInfo); ok {
			return t.State, nil
		}
	}
	return tls.ConnectionState{}, status.Error(codes.FailedPrecondition, "this call needs TLS: use the server's port, not its unix socket")
}

// Renew implements [messages.ClusterServer]. It authorizes from the local replica, so it works without a
// leader. A stale replica is harmless, because the new certificate is checked against its Node when it is
// used.
func (s *Server) Renew(ctx context.Context, _ *messages.Renew) (*messages.Renewed, error) {
	state, err := tlsState(ctx)
	if err != nil {
		return nil, err
	}
	caller, err := s.config.Store.WhoRenews(state)
	switch {
	case err != nil:
		return nil, status.Error(codes.Unauthenticated, err.Error())
	case !caller.IsMachine():
		return nil, status.Errorf(codes.PermissionDenied, "%s is not a node: users get a new certificate with \"troupe credential create\"", caller)
	case caller.Server:
		return nil, status.Errorf(codes.PermissionDenied, "%s issues its own certificate", caller)
	}
	if err := rights.Known(s.config.Hub, caller); err != nil {
		if errors.Is(err, rights.ErrRemoved) {
			s.config.Log.Warn("refused to renew a node's certificate", slog.String("node", caller.Node), slog.String("machine", caller.Machine), slog.Any("error", err))
			return nil, status.Errorf(codes.PermissionDenied, "cannot renew the certificate of %s: %v", caller, err)
		}
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	c, err := s.config.Store.Authority().Renew(caller, state.PeerCertificates[0], s.config.Now())
	if err != nil {
		return nil, s.toStatus("renew", caller.Node, err)
	}
	return &messages.Renewed{Certificate: c.Raw}, nil
}

// requireAdmin returns the caller's identity, with an error unless it is a user in system:masters.
func (s *Server) requireAdmin(ctx context.Context) (pki.Identity, error) {
	caller := s.config.Local
	if state, err := tlsState(ctx); err == nil {
		if caller, err = s.config.Store.Who(state); err != nil {
			return caller, status.Error(codes.Unauthenticated, err.Error())
		}
	}
	// Servers are refused too: they have other ways to do the same.
	if err := rights.Masters(caller); err != nil {
		return caller, status.Error(codes.PermissionDenied, err.Error())
	}
	return caller, nil
}

// CreateToken implements [messages.ClusterServer].
func (s *Server) CreateToken(ctx context.Context, m *messages.CreateToken) (*messages.TokenCreated, error) {
	caller, err := s.requireAdmin(ctx)
	if err != nil {
		return nil, err
	}
	role, err := pki.ParseRole(m.Role)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if ttl := m.Ttl.AsDuration(); m.Ttl != nil && (ttl < TokenLifeMin || ttl > TokenLifeMax) {
		return nil, status.Errorf(codes.InvalidArgument, "ttl %s: a join token's lifetime must be between %s and %dh", ttl, TokenLifeMin, int(TokenLifeMax.Hours()))
	}
	t, expires, err := s.NewToken(ctx, role, m.Ttl.AsDuration(), command.Author{User: caller.User})
	if err != nil {
		return nil, s.toStatus("create a token", "", err)
	}
	s.config.Log.Info("created a join token", slog.String("token", t.String()), slog.String("user", caller.User), slog.Time("expires", expires))
	return &messages.TokenCreated{Token: t.Text(), Expires: timestamppb.New(expires), Warnings: s.unencryptedTrafficWarnings()}, nil
}

// ListTokens implements [messages.ClusterServer].
func (s *Server) ListTokens(ctx context.Context, _ *messages.ListTokens) (*messages.TokenList, error) {
	caller, err := s.requireAdmin(ctx)
	if err != nil {
		return nil, err
	}
	tokens, err := s.pruneAndListTokens(ctx, command.Author{User: caller.User})
	if err != nil {
		return nil, s.toStatus("list the tokens", "", err)
	}
	l := &messages.TokenList{}
	for _, t := range tokens {
		l.Tokens = append(l.Tokens, &messages.TokenState{Id: t.id, Role: string(t.role), Expires: timestamppb.New(t.expires), Machine: t.boundMachineID})
	}
	return l, nil
}

// retryOnConflict calls try with the committed state, and again after a write conflict.
func (s *Server) retryOnConflict(ctx context.Context, try func(*journal.State) error) (err error) {
	const tries = 5
	for range tries {
		if err := s.config.Verify(ctx); err != nil {
			return unavailable(err)
		}
		err = try(s.config.Hub.Snapshot())
		if !apierrors.IsConflict(err) && !apierrors.IsAlreadyExists(err) {
			break
		}
	}
	return err
}

// toStatus converts err to a gRPC status error, and logs unexpected errors.
func (s *Server) toStatus(what, node string, err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}
	code := codes.Internal
	if apierrors.IsServiceUnavailable(err) || apierrors.IsTooManyRequests(err) || apierrors.IsConflict(err) || errors.Is(err, journal.ErrUnknownOutcome) {
		code = codes.Unavailable
	} else {
		s.config.Log.Error(what, slog.String("node", node), slog.Any("error", err))
	}
	return status.Errorf(code, "%s: %v", what, err)
}
