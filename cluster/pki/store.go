package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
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

	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/checkedjson"
)

// Store is a machine's own directory: its key, which it has for as long as the
// directory lives, its certificate, and the CA that it believes. All of its
// methods may be called at once.
type Store struct {
	dir string
	key *ecdsa.PrivateKey
	id  string
	now func() time.Time

	mu      sync.Mutex // of who writes
	held    atomic.Pointer[held]
	refused atomic.Pointer[func(Identity) error]
}

// held is what a machine has once it belongs to a cluster.
type held struct {
	trust
	identity    Identity
	certificate tls.Certificate // with the CA's behind it, for who joins
	cluster     Cluster
}

// Cluster is what a machine must know of its cluster besides whom to believe.
type Cluster struct {
	Name     string       `json:"name"`
	Pods     netip.Prefix `json:"pods"`     // addresses of pods
	Services netip.Prefix `json:"services"` // addresses of services
	Domain   string       `json:"domain"`   // names of services
}

// The files of a Store. The machine's certificate is written last: where it is,
// the others are.
const (
	keyFile         = "machine.key"
	certificateFile = "machine.crt"
	caFile          = "ca.crt"
	clusterFile     = "cluster.json"
	caKeyFile       = "ca.key.sealed" // on servers: the CA with its key
)

var errNotJoined = errors.New("this machine belongs to no cluster yet")

// Open reads a directory, and makes it with a key of its own if there is none.
// now is the machine's clock; nil is the real one.
func Open(dir string, now func() time.Time) (*Store, error) {
	if now == nil {
		now = time.Now
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	s := &Store{dir: dir, now: now}
	if err := s.loadKey(); err != nil {
		return nil, fmt.Errorf("the key of this machine, %s: %w", s.path(keyFile), err)
	}
	h, err := s.load()
	if errors.Is(err, os.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return nil, fmt.Errorf("the certificate of this machine, in %s: %w", dir, err)
	}
	s.held.Store(h)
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
		return fmt.Errorf("it is missing, and %s cannot be used without it: restore the key, or run \"troupe down --purge\" and join the cluster again", certificateFile)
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
	s.key, s.id = key, MachineID(public)
	return nil
}

func (s *Store) load() (*held, error) {
	certificate, err := s.read(certificateFile)
	if err != nil {
		return nil, err
	}
	ca, err := s.read(caFile)
	if err != nil {
		return nil, fmt.Errorf("%v: it is missing", err) // not ErrNotExist: the first file is there
	}
	c, err := s.readCluster()
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%v: it is missing", err)
	}
	if err != nil {
		return nil, err
	}
	return s.hold(ca, certificate, c)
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

func (s *Store) read(file string) (*x509.Certificate, error) {
	text, err := os.ReadFile(s.path(file))
	if err != nil {
		return nil, err
	}
	all, err := cert.ParseCertsPEM(text)
	if err != nil || len(all) != 1 {
		return nil, fmt.Errorf("%s holds %d certificates, want 1 (%v)", file, len(all), err)
	}
	return all[0], nil
}

// hold checks that all belongs together.
func (s *Store) hold(ca, certificate *x509.Certificate, c Cluster) (*held, error) {
	t, err := newTrust(ca)
	if err != nil {
		return nil, err
	}
	i, err := t.signed([]*x509.Certificate{certificate}, x509.ExtKeyUsageServerAuth)
	if err != nil {
		return nil, err
	}
	if public, ok := certificate.PublicKey.(*ecdsa.PublicKey); !ok || !public.Equal(&s.key.PublicKey) || i.Machine != s.id {
		return nil, fmt.Errorf("%w: it is not for this machine's key", ErrRole)
	}
	return &held{trust: t, identity: i, cluster: c, certificate: tls.Certificate{
		Certificate: [][]byte{certificate.Raw, ca.Raw}, PrivateKey: s.key, Leaf: certificate,
	}}, nil
}

// Joined tells whether the machine belongs to a cluster.
func (s *Store) Joined() bool { return s.held.Load() != nil }

// Machine is the machine's id, which it has before it belongs to a cluster.
func (s *Store) Machine() string { return s.id }

// Request asks for a certificate for the machine's key.
func (s *Store) Request() ([]byte, error) { return Request(s.key) }

// Identity is who the machine is; of a machine that has not joined, nobody.
func (s *Store) Identity() Identity {
	if h := s.held.Load(); h != nil {
		return h.identity
	}
	return Identity{}
}

// Cluster is the cluster that the machine belongs to.
func (s *Store) Cluster() Cluster {
	if h := s.held.Load(); h != nil {
		return h.cluster
	}
	return Cluster{}
}

// CA is the certificate of the cluster's CA; nil of a machine that has not joined.
func (s *Store) CA() *x509.Certificate {
	if h := s.held.Load(); h != nil {
		return h.ca
	}
	return nil
}

// Certificate is the machine's own; nil of one that has not joined.
func (s *Store) Certificate() *x509.Certificate {
	if h := s.held.Load(); h != nil {
		return h.certificate.Leaf
	}
	return nil
}

func (s *Store) certificate() (*tls.Certificate, error) {
	h := s.held.Load()
	if h == nil {
		return nil, errNotJoined
	}
	return &h.certificate, nil
}

// Belongs says whether a machine may join the cluster whose CA has that hash:
// it has joined none, or that one.
func (s *Store) Belongs(ca [sha256.Size]byte) error {
	h := s.held.Load()
	if h == nil || Hash(h.ca) == ca {
		return nil
	}
	return fmt.Errorf("%s belongs to the cluster %q (%s), and the token is of another one: begin anew with \"troupe down --purge\"", s.dir, h.cluster.Name, h.trust.cluster)
}

// Join keeps what a server answered to [Store.Request]: from then on the
// machine belongs to the cluster. A server keeps the CA first: [Store.KeepCA].
func (s *Store) Join(ca, certificate *x509.Certificate, c Cluster) error {
	if err := s.Belongs(Hash(ca)); err != nil {
		return err
	}
	return s.keep(ca, certificate, c)
}

// Renewed keeps a new certificate; connections made from now on show it.
func (s *Store) Renewed(certificate *x509.Certificate) error {
	h := s.held.Load()
	if h == nil {
		return errNotJoined
	}
	return s.keep(h.ca, certificate, h.cluster)
}

func (s *Store) keep(ca, certificate *x509.Certificate, c Cluster) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next, err := s.hold(ca, certificate, c)
	if err != nil {
		return fmt.Errorf("the certificate that was given to this machine: %w", err)
	}
	if was := s.held.Load(); was == nil || was.cluster != c || !was.ca.Equal(ca) {
		text, err := checkedjson.Marshal(c)
		if err != nil {
			return err
		}
		if err := s.write(clusterFile, text); err != nil {
			return err
		}
		if err := s.writeCertificate(caFile, ca); err != nil {
			return err
		}
	}
	if err := s.writeCertificate(certificateFile, certificate); err != nil {
		return err
	}
	s.held.Store(next)
	return nil
}

func (s *Store) writeCertificate(file string, c *x509.Certificate) error {
	text, err := cert.EncodeCertificates(c)
	if err != nil {
		return err
	}
	return s.write(file, text)
}

// KeepCA keeps the CA's key, sealed: it makes the machine a server.
func (s *Store) KeepCA(sealer *seal.Sealer, ca *CA) error {
	text, err := ca.PEM()
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.write(caKeyFile, sealer.SealFile(caKeyFile, text))
}

// OpenCA reads what KeepCA kept. A machine without the server role has none:
// os.ErrNotExist. If the sealing key was rotated it is sealed anew.
func (s *Store) OpenCA(sealer *seal.Sealer) (*CA, error) {
	ca, sealed, err := s.readCA(sealer)
	if err != nil {
		return nil, err
	}
	if h := s.held.Load(); h != nil && !h.ca.Equal(ca.certificate) {
		return nil, fmt.Errorf("%s and %s are of two clusters: put back the one that was there", s.path(caKeyFile), s.path(caFile))
	}
	if sealer.Current(sealed) {
		return ca, nil
	}
	return ca, s.KeepCA(sealer, ca)
}

// readCA returns the CA and the encrypted content of its file.
func (s *Store) readCA(sealer *seal.Sealer) (ca *CA, sealed []byte, err error) {
	if sealed, err = os.ReadFile(s.path(caKeyFile)); err != nil {
		return nil, nil, err
	}
	text, err := sealer.OpenFile(caKeyFile, sealed)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", s.dir, err)
	}
	if ca, err = ParseCA(text); err != nil {
		return nil, nil, fmt.Errorf("%s: %w", s.path(caKeyFile), err)
	}
	return ca, sealed, nil
}

// Found makes this machine the first server of a new cluster. After a crash it
// goes on with the CA that was made before; a machine that belongs to a cluster
// is left as it is.
func (s *Store) Found(sealer *seal.Sealer, c Cluster, node string, addresses ...netip.Addr) (*CA, error) {
	ca, err := s.OpenCA(sealer)
	if errors.Is(err, os.ErrNotExist) {
		if h := s.held.Load(); h != nil {
			return nil, fmt.Errorf("%s belongs to the cluster %q and has not the server role there", s.dir, h.cluster.Name)
		}
		if ca, err = NewCA(c.Name, s.now()); err == nil {
			err = s.KeepCA(sealer, ca)
		}
	}
	if err != nil || s.Joined() {
		return ca, err
	}
	own, err := s.server(ca, Identity{Node: node, Server: true}, c, addresses)
	if err != nil {
		return nil, err
	}
	return ca, s.Join(ca.certificate, own, c)
}

// IssueOwn gives a server a new certificate by its own hand, which needs nobody
// else: at its start, and when the one before is due.
func (s *Store) IssueOwn(ca *CA, addresses ...netip.Addr) error {
	i := s.Identity()
	if !i.Server {
		return fmt.Errorf("%s is no server: servers alone issue their own certificates", i)
	}
	own, err := s.server(ca, i, s.Cluster(), addresses)
	if err != nil {
		return err
	}
	return s.Renewed(own)
}

// server certifies this machine as a server of a cluster, by its addresses and by
// where pods find the API.
func (s *Store) server(ca *CA, i Identity, c Cluster, addresses []netip.Addr) (*x509.Certificate, error) {
	if c.Services.IsValid() {
		addresses = append(slices.Clone(addresses), c.Services.Masked().Addr().Next())
	}
	return ca.machine(i, s.key.Public(), s.now(), ServiceNames(c.Domain), addresses)
}

// write makes or replaces a file, mode 0600.
func (s *Store) write(file string, text []byte) error {
	return atomicfile.WriteSync(s.path(file), text, 0o600)
}
