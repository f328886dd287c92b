package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/checkedjson"
)

// Store is the directory with a node's private key, its certificate and the CA that it trusts. The key lasts
// as long as the directory. A Store is safe for concurrent use.
type Store struct {
	dir       string
	key       *ecdsa.PrivateKey
	machineID string
	now       func() time.Time

	mu         sync.Mutex // serializes writes
	enrollment atomic.Pointer[enrollment]
	keys       atomic.Pointer[keyring]              // nil on a worker node
	refused    atomic.Pointer[func(Identity) error] // see [Store.Refuse]
	sans       extraSANs
}

// enrollment is the certificate, trusted CAs and settings of a node that has joined a cluster.
type enrollment struct {
	trust
	identity    Identity
	certificate tls.Certificate // the chain includes the CA, for joining nodes
	cluster     Cluster
	reissued    sync.Map // *PublicCA to *tls.Certificate: the certificate, signed by another CA
}

// Cluster holds the cluster's settings that every node needs.
type Cluster struct {
	Name     string       `json:"name"`
	Pods     netip.Prefix `json:"pods"`     // the pod CIDR
	Services netip.Prefix `json:"services"` // the service CIDR
	Domain   string       `json:"domain"`   // the cluster's DNS domain

	Network clusternet.Options `json:"network,omitzero"`
}

// The files of a Store. The node's certificate is written last, so if it exists, the others do.
const (
	keyFile         = "machine.key"
	certificateFile = "machine.crt"
	caFile          = "ca.crt"
	clusterFile     = "cluster.json"
	caKeyFile       = "ca.key.sealed" // on servers: the CA with its key
)

var errNotJoined = errors.New("this node has not joined a cluster yet")

// Open loads the Store in dir, and creates the directory and a key if they are missing. A nil now means
// time.Now.
func Open(dir string, now func() time.Time) (*Store, error) {
	if now == nil {
		now = time.Now
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	s := &Store{dir: dir, now: now}
	if err := s.loadKey(); err != nil {
		return nil, fmt.Errorf("this node's key, %s: %w", s.path(keyFile), err)
	}
	h, err := s.load()
	if errors.Is(err, os.ErrNotExist) {
		return s, nil // not joined yet
	}
	if err != nil {
		return nil, fmt.Errorf("this node's certificate, in %s: %w", dir, err)
	}
	s.enrollment.Store(h)
	return s, nil
}

func (s *Store) path(file string) string { return filepath.Join(s.dir, file) }

// loadKey reads the node's key, or creates it if no certificate needs it yet.
func (s *Store) loadKey() error {
	err := s.readKey()
	if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if exists(s.path(certificateFile)) {
		return fmt.Errorf("it is missing, and %s cannot be used without it: restore the key, or run \"troupe doctor\" for the other options", certificateFile)
	}
	return s.createKey()
}

func (s *Store) createKey() error {
	key, err := NewKey()
	if err != nil {
		return err
	}
	text, err := keyutil.MarshalPrivateKeyToPEM(key)
	if err != nil {
		return err
	}
	if err := s.write(keyFile, text); err != nil {
		return err
	}
	return s.setKey(key)
}

// ErrKeyExposed reports a key file that other users can read.
var ErrKeyExposed = errors.New("others can read it")

func (s *Store) readKey() error {
	path := s.path(keyFile)
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 {
		return fmt.Errorf("%w (mode %04o): chmod 600 it, and join the cluster again if another user may have read it", ErrKeyExposed, mode)
	}
	key, err := keyutil.PrivateKeyFromFile(path)
	if err != nil {
		return err
	}
	k, ok := key.(*ecdsa.PrivateKey)
	if !ok || k.Curve != elliptic.P256() {
		return fmt.Errorf("it is a %T, want ECDSA P-256", key)
	}
	return s.setKey(k)
}

func (s *Store) setKey(key *ecdsa.PrivateKey) error {
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return err
	}
	s.key, s.machineID = key, MachineID(public)
	return nil
}

func (s *Store) load() (*enrollment, error) {
	certificate, _, err := s.readCertificate(certificateFile)
	if err != nil {
		return nil, err
	}
	state, err := s.readState()
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%v: it is missing", err) // not ErrNotExist, which would mean "not joined"
	}
	if err != nil {
		return nil, err
	}
	c, err := s.readCluster()
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%v: it is missing", err)
	}
	if err != nil {
		return nil, err
	}
	return s.newEnrollment(state, certificate, c)
}

func (s *Store) readCluster() (c Cluster, err error) {
	text, err := os.ReadFile(s.path(clusterFile))
	if err != nil {
		return c, err
	}
	if err := checkedjson.Unmarshal(text, &c); err != nil {
		return Cluster{}, fmt.Errorf("%s: %w", clusterFile, err)
	}
	return c, nil
}

// readCertificate returns the only certificate in a file, and the text after the first PEM block.
func (s *Store) readCertificate(file string) (_ *x509.Certificate, rest []byte, _ error) {
	text, err := os.ReadFile(s.path(file))
	if err != nil {
		return nil, nil, err
	}
	all, err := cert.ParseCertsPEM(text)
	if err != nil || len(all) != 1 {
		return nil, nil, fmt.Errorf("%s holds %d certificates, expected 1 (%v)", file, len(all), err)
	}
	_, rest = pem.Decode(text)
	return all[0], rest, nil
}

// newEnrollment verifies that certificate is from a CA of state and is for this node's key.
func (s *Store) newEnrollment(state *CAState, certificate *x509.Certificate, c Cluster) (*enrollment, error) {
	t, err := newTrust(state)
	if err != nil {
		return nil, err
	}
	i, err := t.verifySignature([]*x509.Certificate{certificate}, x509.ExtKeyUsageServerAuth)
	if err != nil {
		return nil, err
	}
	if public, ok := certificate.PublicKey.(*ecdsa.PublicKey); !ok || !public.Equal(&s.key.PublicKey) || i.Machine != s.machineID {
		return nil, fmt.Errorf("%w: it is not for this node's key", ErrRole)
	}
	issuer := state.Signer
	for _, ca := range state.Trusted() {
		if ca.Issued(certificate) {
			issuer = ca
		}
	}
	return &enrollment{trust: t, identity: i, cluster: c, certificate: tls.Certificate{
		Certificate: [][]byte{certificate.Raw, issuer.Certificate.Raw}, PrivateKey: s.key, Leaf: certificate,
	}}, nil
}

// Joined reports whether the node belongs to a cluster.
func (s *Store) Joined() bool { return s.enrollment.Load() != nil }

// Machine returns the machine ID, which exists even before the node joins.
func (s *Store) Machine() string { return s.machineID }

// Request returns a certificate signing request for the node's key.
func (s *Store) Request() ([]byte, error) { return Request(s.key) }

// Identity returns the node's identity, or the zero value if it has not joined.
func (s *Store) Identity() Identity {
	if h := s.enrollment.Load(); h != nil {
		return h.identity
	}
	return Identity{}
}

// Cluster returns the cluster's settings, or the zero value if the node has not joined.
func (s *Store) Cluster() Cluster {
	if h := s.enrollment.Load(); h != nil {
		return h.cluster
	}
	return Cluster{}
}

// CA is the certificate of the CA that signs; nil if this node has not joined.
func (s *Store) CA() *x509.Certificate {
	if h := s.enrollment.Load(); h != nil {
		return h.ca
	}
	return nil
}

// Certificate returns the node's certificate, or nil if it has not joined.
func (s *Store) Certificate() *x509.Certificate {
	if h := s.enrollment.Load(); h != nil {
		return h.certificate.Leaf
	}
	return nil
}

func (s *Store) certificate() (*tls.Certificate, error) {
	h := s.enrollment.Load()
	if h == nil {
		return nil, errNotJoined
	}
	return &h.certificate, nil
}

// Belongs returns an error unless this node has joined no cluster, or the one that has or
// had the CA with that hash.
func (s *Store) Belongs(ca [sha256.Size]byte) error {
	h := s.enrollment.Load()
	if h == nil || h.state.knows(ID(ca)) {
		return nil
	}
	return fmt.Errorf("%s belongs to cluster %q (%s), but the token is for another cluster: omit --join to stay in the present cluster, or move this node with \"troupe leave\" and \"troupe down --purge\", which deletes its data", s.dir, h.cluster.Name, h.trust.cluster)
}

// Join stores a server's response to [Store.Request], which makes this node a member. A
// server calls [Store.KeepCA] first.
func (s *Store) Join(ca, certificate *x509.Certificate, c Cluster) error {
	return s.JoinRotated(ca, "", certificate, c)
}

// JoinRotated is [Store.Join] with the cluster's signed [CAState], whose signer is ca.
func (s *Store) JoinRotated(ca *x509.Certificate, signed string, certificate *x509.Certificate, c Cluster) error {
	if err := s.Belongs(Hash(ca)); err != nil {
		return err
	}
	state, err := stateOf(ca, signed)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.save(state, certificate, c)
}

// Renewed stores a new certificate, which new connections present.
func (s *Store) Renewed(certificate *x509.Certificate) error {
	return s.replace(certificate, s.Cluster())
}

// Recertify gives a single node a new certificate after its name, its addresses or the
// cluster's ranges have changed. Kubeconfigs and tokens stay valid.
func (s *Store) Recertify(ca *CA, c Cluster, node string, addresses ...netip.Addr) error {
	own, err := s.signServer(ca, Identity{Node: node, Server: true}, c, addresses)
	if err != nil {
		return err
	}
	return s.replace(own, c)
}

func (s *Store) replace(certificate *x509.Certificate, c Cluster) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.State()
	switch {
	case state == nil:
		return errNotJoined
	case state.Previous.Issued(certificate): // this node may have reported that it no longer needs that CA
		return fmt.Errorf("the new certificate is from CA %s, which is being retired", state.Previous.ID())
	}
	return s.save(state, certificate, c)
}

// SetNetwork replaces the network options of the node's cluster.
func (s *Store) SetNetwork(o clusternet.Options) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.enrollment.Load()
	switch {
	case h == nil:
		return errNotJoined
	case h.cluster.Network == o:
		return nil
	}
	c := h.cluster
	c.Network = o
	return s.save(h.state, h.certificate.Leaf, c)
}

// save verifies its arguments and writes what has changed. The caller holds mu.
func (s *Store) save(state *CAState, certificate *x509.Certificate, c Cluster) error {
	next, err := s.newEnrollment(state, certificate, c)
	if err != nil {
		return fmt.Errorf("this node's certificate: %w", err)
	}
	if was := s.enrollment.Load(); was == nil || was.cluster != c || was.state != state {
		text, err := checkedjson.Marshal(c)
		if err != nil {
			return err
		}
		if err := s.write(clusterFile, text); err != nil {
			return err
		}
		if err := s.writeState(state); err != nil {
			return err
		}
	}
	text, err := cert.EncodeCertificates(certificate)
	if err != nil {
		return err
	}
	if err := s.write(certificateFile, text); err != nil {
		return err
	}
	s.enrollment.Store(next)
	return nil
}

// stateBlock is the type of the PEM block in caFile that holds the signed [CAState]. Programs
// that read certificates skip it.
const stateBlock = "TROUPE CA STATE"

func (s *Store) writeState(state *CAState) error {
	text := pemBundle([]*PublicCA{state.Signer})
	if state.signed != "" {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: stateBlock, Bytes: []byte(state.signed)})...)
	}
	return s.write(caFile, text)
}

func (s *Store) readState() (*CAState, error) {
	ca, rest, err := s.readCertificate(caFile)
	if err != nil {
		return nil, err
	}
	signed := ""
	if block, _ := pem.Decode(rest); block != nil && block.Type == stateBlock {
		signed = string(block.Bytes)
	}
	state, err := stateOf(ca, signed)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", caFile, err)
	}
	return state, nil
}

// Found makes this node the first server of a new cluster. After a crash it reuses the CA that it had created.
// It leaves a node that already belongs to a cluster unchanged.
func (s *Store) Found(sealer *seal.Sealer, c Cluster, node string, addresses ...netip.Addr) (*CA, error) {
	ca, err := s.OpenCA(sealer)
	if errors.Is(err, os.ErrNotExist) {
		if h := s.enrollment.Load(); h != nil {
			return nil, fmt.Errorf("%s belongs to a worker node of cluster %q", s.dir, h.cluster.Name)
		}
		if ca, err = NewCA(c.Name, s.now()); err == nil {
			err = s.KeepCA(sealer, ca)
		}
	}
	if err != nil || s.Joined() {
		return ca, err
	}
	own, err := s.signServer(ca, Identity{Node: node, Server: true}, c, addresses)
	if err != nil {
		return nil, err
	}
	return ca, s.Join(ca.certificate, own, c)
}

// IssueOwn signs a new certificate for this server without contacting another node. It is used at startup and
// when renewal is due.
func (s *Store) IssueOwn(ca *CA, addresses ...netip.Addr) error {
	i := s.Identity()
	if !i.Server {
		return fmt.Errorf("%s is not a server: only servers issue their own certificates", i)
	}
	own, err := s.signServer(ca, i, s.Cluster(), addresses)
	if err != nil {
		return err
	}
	return s.Renewed(own)
}

// signServer issues this server's certificate for addresses, the kubernetes Service and the extra SANs.
func (s *Store) signServer(ca *CA, i Identity, c Cluster, addresses []netip.Addr) (*x509.Certificate, error) {
	if c.Services.IsValid() {
		kubernetesServiceIP := c.Services.Masked().Addr().Next()
		addresses = append(slices.Clone(addresses), kubernetesServiceIP)
	}
	names := ServiceNames(c.Domain)
	for _, san := range s.sans.list() {
		if a, err := netip.ParseAddr(san); err == nil {
			addresses = append(slices.Clone(addresses), a)
		} else {
			names = append(names, san)
		}
	}
	now := s.now()
	if err := checkCAExpiry(ca.certificate, now); err != nil {
		return nil, fmt.Errorf(`%w: if the clock is correct, stop the agent and run "troupe ca renew" on every server`, err)
	}
	return ca.signNode(i, s.key.Public(), now, names, addresses)
}

// write atomically creates or replaces a file with mode 0600.
func (s *Store) write(file string, text []byte) error {
	return atomicfile.WriteSync(s.path(file), text, 0o600)
}
