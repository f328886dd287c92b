package pki

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal/seal"
)

// A Store holds a node's key and certificates. Listener and MachineListener return TLS configurations for serving; the
// latter admits only nodes. ToServer, ToNode and ToMachine return those for dialing any server, a node by name, or a
// node by machine ID. Who authenticates the client of a connection.
//
// A node's certificate lasts 24 hours. Certificates are backdated by Leeway (5 minutes), the tolerated clock skew.
// CA.Machine issues a node's certificate, and CA.User a user's, with the default lifetime if its duration is 0. Joining
// configures a new host that knows only the CA's hash. A sealer encrypts the CA's key at rest.

var (
	begin   = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	address = netip.MustParseAddr("10.0.0.1")
	network = Cluster{Name: "demo", Pods: netip.MustParsePrefix("10.244.0.0/16"), Services: netip.MustParsePrefix("10.96.0.0/16"), Domain: "cluster.local"}
)

// clock is a node's fake clock.
type clock struct{ time.Time }

func (c *clock) now() time.Time { return c.Time }

// member is a node with its directory.
type member struct {
	*Store
	*clock
	dir    string
	sealer *seal.Sealer
	ca     *CA // of servers
}

func newMember(t *testing.T) *member {
	t.Helper()
	m := &member{clock: &clock{begin}, dir: t.TempDir()}
	m.reopen(t)
	return m
}

func (m *member) reopen(t *testing.T) {
	t.Helper()
	var err error
	if m.Store, err = Open(filepath.Join(m.dir, "pki"), m.clock.now); err != nil {
		t.Fatal(err)
	}
	if m.sealer, err = seal.Load(filepath.Join(m.dir, "seal.key")); err != nil {
		t.Fatal(err)
	}
}

// founder creates the first server of a new cluster.
func founder(t *testing.T) *member {
	t.Helper()
	m := newMember(t)
	var err error
	if m.ca, err = m.Found(m.sealer, network, "s1", address); err != nil {
		t.Fatal(err)
	}
	return m
}

// joined creates another node of s's cluster.
func joined(t *testing.T, s *member, i Identity) *member {
	t.Helper()
	m := newMember(t)
	c, err := s.ca.Machine(i, m.key.Public(), s.Time)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Join(s.ca.certificate, c, network); err != nil {
		t.Fatal(err)
	}
	return m
}

// handshake connects a client to a server, and returns the server's TLS state and both errors.
func handshake(server, client *tls.Config) (state tls.ConnectionState, serverErr, clientErr error) {
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	done := make(chan error, 1)
	s := tls.Server(a, server)
	go func() {
		err := s.HandshakeContext(context.Background())
		if err == nil {
			_, err = s.Write([]byte{0})
		}
		a.Close()
		done <- err
	}()
	c := tls.Client(b, client)
	clientErr = c.HandshakeContext(context.Background())
	if clientErr == nil { // in TLS 1.3, a rejected client certificate shows only on the first read
		_, clientErr = c.Read(make([]byte, 1))
	}
	b.Close()
	serverErr = <-done
	return s.ConnectionState(), serverErr, clientErr
}

func TestNodesAuthenticateEachOther(t *testing.T) {
	s := founder(t)
	n := joined(t, s, Identity{Node: "n1"})
	state, serverErr, clientErr := handshake(s.Listener("h2"), n.ToServer("h2"))
	if serverErr != nil || clientErr != nil || state.NegotiatedProtocol != "h2" {
		t.Fatalf("server error %v, client error %v, protocol %q; want h2", serverErr, clientErr, state.NegotiatedProtocol)
	}
	who, err := s.Who(state)
	if err != nil || who.String() != `node "n1"` || who.Machine != n.Machine() || who.Server || who.Cluster != s.ca.Cluster() || who.User != "" {
		t.Errorf("got %+v, %v; want worker n1", who, err)
	}
	for name, c := range map[string]*tls.Config{"by id": s.ToMachine(n.Machine()), "by name": s.ToNode("n1")} {
		state, serverErr, clientErr = handshake(n.MachineListener(nil), c)
		if who, err := n.Who(state); serverErr != nil || clientErr != nil || err != nil || !who.Server || who.Node != "s1" {
			t.Errorf("%s: %v, %v, %v, %v; want no errors and server s1", name, serverErr, clientErr, err, who)
		}
	}
}

func TestUntrustedPeersAreRejected(t *testing.T) {
	s, foreign := founder(t), founder(t)
	n := joined(t, s, Identity{Node: "n1"})
	late := joined(t, s, Identity{Node: "late"})
	key, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	person, err := s.ca.User("ada", []string{MastersGroup}, key.Public(), 0, begin)
	if err != nil {
		t.Fatal(err)
	}
	user := s.ToServer()
	user.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &tls.Certificate{Certificate: [][]byte{person.Raw}, PrivateKey: key}, nil
	}
	stranger := s.ToServer()
	stranger.GetClientCertificate = foreign.ToServer().GetClientCertificate
	anonymous := s.ToServer()
	anonymous.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &tls.Certificate{}, nil }
	removed := errors.New("removed")
	hash := Hash(s.ca.certificate)
	for name, c := range map[string]struct {
		listener, dialler            *tls.Config
		wantServerErr, wantClientErr error // both sides must fail; nil accepts any error
	}{
		"a node of another cluster":     {s.Listener(), stranger, ErrForeign, nil},
		"a server of another cluster":   {foreign.Listener(), n.ToServer(), nil, ErrForeign},
		"a worker in place of a server": {n.Listener(), s.ToServer(), nil, ErrRole},
		"another machine ID":            {n.Listener(), s.ToMachine(s.Machine()), nil, ErrRole},
		"another node":                  {n.Listener(), s.ToNode("s1"), nil, ErrRole},
		"a user on a port for nodes":    {s.MachineListener(nil), user, ErrRole, nil},
		"anonymous on a port for nodes": {s.MachineListener(nil), anonymous, nil, nil},
		"a removed node":                {s.MachineListener(func(Identity) error { return removed }), late.ToServer(), removed, nil},
		"joining another cluster":       {foreign.Listener(), Joining(hash, s.clock.now), nil, ErrForeign},
		"joining through a worker":      {n.Listener(), Joining(hash, s.clock.now), nil, ErrRole},
		"joining an impostor that presents our CA": {&tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			c, err := foreign.certificate()
			return &tls.Certificate{Certificate: [][]byte{c.Certificate[0], s.ca.certificate.Raw}, PrivateKey: c.PrivateKey}, err
		}}, Joining(hash, s.clock.now), nil, ErrForeign},
	} {
		_, serverErr, clientErr := handshake(c.listener, c.dialler)
		if serverErr == nil || c.wantServerErr != nil && !errors.Is(serverErr, c.wantServerErr) {
			t.Errorf("%s: the server's error is %v, want %v", name, serverErr, c.wantServerErr)
		}
		if clientErr == nil || c.wantClientErr != nil && !errors.Is(clientErr, c.wantClientErr) {
			t.Errorf("%s: the client's error is %v, want %v", name, clientErr, c.wantClientErr)
		}
	}
	if _, serverErr, clientErr := handshake(s.Listener(), Joining(hash, s.clock.now)); serverErr != nil || clientErr != nil {
		t.Errorf("the handshake of a joining host failed: %v, %v", serverErr, clientErr)
	}
	state, serverErr, clientErr := handshake(s.Listener(), anonymous)
	if _, err := s.Who(state); serverErr != nil || clientErr != nil || !errors.Is(err, ErrNoCertificate) {
		t.Errorf("an anonymous client: got %v, %v, %v; want a handshake and then ErrNoCertificate", serverErr, clientErr, err)
	}
	state, serverErr, clientErr = handshake(s.Listener(), user)
	if who, err := s.Who(state); serverErr != nil || clientErr != nil || err != nil || who.IsMachine() || who.User != "ada" || !slices.Equal(who.Groups, []string{MastersGroup}) {
		t.Errorf("a user: %v, %v, %v, %+v; want no errors and ada in system:masters", serverErr, clientErr, err, who)
	}
}

func TestACachedCertificateIsStillChecked(t *testing.T) {
	now, other := time.Now(), founder(t).enrollment.Load()
	ca, err := NewCA(other.trust.cluster, now)
	if err != nil {
		t.Fatal(err)
	}
	own, _ := newTrust(initialState(ca.Certificate()))
	key, _ := NewKey()
	leaf, err := ca.User("ann", nil, key.Public(), time.Hour, now)
	if err != nil {
		t.Fatal(err)
	}
	shown := []*x509.Certificate{leaf}
	for range 2 {
		_, good := own.verify(shown, x509.ExtKeyUsageClientAuth, now)
		_, late := own.verify(shown, x509.ExtKeyUsageClientAuth, now.Add(2*time.Hour))
		_, serving := own.verify(shown, x509.ExtKeyUsageServerAuth, now)
		_, elsewhere := other.verify(shown, x509.ExtKeyUsageClientAuth, now)
		if good != nil || !errors.Is(late, ErrExpired) || !errors.Is(serving, ErrForeign) || !errors.Is(elsewhere, ErrForeign) {
			t.Errorf("now: %v; later: %v; as a server: %v; in another cluster: %v; want nil, ErrExpired and twice ErrForeign", good, late, serving, elsewhere)
		}
	}
}

// Refuse installs a check of outgoing connections. ToPeer, the configuration for Raft, is exempt.
func TestRefuseBlocksAllButRaftConnections(t *testing.T) {
	s := founder(t)
	n := joined(t, s, Identity{Node: "n1"})
	removed := errors.New("removed")
	n.Refuse(func(i Identity) error {
		if i.Machine == s.Machine() {
			return removed
		}
		return nil
	})
	for name, c := range map[string]*tls.Config{"as a server": n.ToServer(), "by id": n.ToMachine(s.Machine()), "by name": n.ToNode("s1")} {
		if _, _, err := handshake(s.Listener(), c); !errors.Is(err, removed) {
			t.Errorf("%s: got %v, want the error from Refuse", name, err)
		}
	}
	if _, serverErr, clientErr := handshake(s.Listener(), n.ToPeer()); serverErr != nil || clientErr != nil {
		t.Errorf("the handshake for Raft failed: %v, %v", serverErr, clientErr)
	}
}

func TestAWorkerCannotImpersonateAServer(t *testing.T) {
	s := founder(t)
	n := joined(t, s, Identity{Node: "n1"})
	client := &tls.Config{RootCAs: x509.NewCertPool(), Time: s.clock.now, ServerName: ServerName}
	client.RootCAs.AddCert(s.ca.certificate)
	if _, serverErr, clientErr := handshake(s.Listener(), client); serverErr != nil || clientErr != nil {
		t.Errorf("a server: %v, %v", serverErr, clientErr)
	}
	for _, name := range []string{ServerName, "n1", "10.0.0.1"} {
		client.ServerName = name
		if _, _, clientErr := handshake(n.Listener(), client); clientErr == nil {
			t.Errorf("a worker's certificate is valid for %s", name)
		}
	}
	// A server's certificate also covers the kubernetes Service, which has the first IP of the Service CIDR.
	for _, name := range []string{"10.0.0.1", "10.96.0.1", "kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"} {
		client.ServerName = name
		if _, serverErr, clientErr := handshake(s.Listener(), client); serverErr != nil || clientErr != nil {
			t.Errorf("a server as %s: %v, %v", name, serverErr, clientErr)
		}
	}
}

// Both nodes were off for three days, so their 24-hour certificates have expired. The worker's is then good only for a
// renewal, at any age.
func TestExpiredNodeCertificatesCanBeRenewed(t *testing.T) {
	s := founder(t)
	n := joined(t, s, Identity{Node: "n1"})
	for _, m := range []*member{s, n} {
		m.Time = begin.Add(72 * time.Hour)
		m.reopen(t)
	}
	if _, _, clientErr := handshake(s.Listener(), n.ToServer()); !errors.Is(clientErr, ErrExpired) {
		t.Errorf("the server's old certificate: %v, want ErrExpired", clientErr)
	}
	ca, err := s.OpenCA(s.sealer)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.IssueOwn(ca, address); err != nil {
		t.Fatal(err)
	}
	state, serverErr, clientErr := handshake(s.Listener(), n.ToServer())
	if serverErr != nil || clientErr != nil {
		t.Fatalf("the handshake with an expired certificate failed: %v, %v", serverErr, clientErr)
	}
	if _, err := s.Who(state); !errors.Is(err, ErrExpired) || !strings.Contains(err.Error(), "2026-01-05T03:04:05Z") || !strings.Contains(err.Error(), "2026-01-03T03:04:05Z") {
		t.Errorf("Who returned %v, want ErrExpired with the current time and the expiry", err)
	}
	if _, serverErr, _ := handshake(s.MachineListener(nil), n.ToServer()); !errors.Is(serverErr, ErrExpired) {
		t.Errorf("on a port for nodes: got %v, want ErrExpired", serverErr)
	}
	who, err := s.WhoRenews(state)
	if err != nil || who.Node != "n1" {
		t.Fatalf("WhoRenews returned %v, %v; want n1", who, err)
	}
	c, err := ca.Machine(who, state.PeerCertificates[0].PublicKey, s.Time)
	if err != nil {
		t.Fatal(err)
	}
	dialler := n.ToServer() // made before the renewal
	if err := n.Renewed(c); err != nil {
		t.Fatal(err)
	}
	state, _, _ = handshake(s.Listener(), dialler)
	if who, err := s.Who(state); err != nil || who.Machine != n.Machine() {
		t.Errorf("after the renewal: got %v, %v; want n1", who, err)
	}
	s.Time = c.NotAfter.AddDate(9, 0, 0)
	if _, err := s.WhoRenews(state); err != nil {
		t.Errorf("a renewal after nine years: got %v, want no error", err)
	}
	if _, err := s.Who(state); !errors.Is(err, ErrExpired) {
		t.Errorf("another request after nine years: got %v, want ErrExpired", err)
	}
}

func TestAUsersCredentialIsNotRenewed(t *testing.T) {
	s := founder(t)
	key, _ := NewKey()
	c, err := s.ca.User("ada", nil, key.Public(), time.Hour, begin)
	if err != nil {
		t.Fatal(err)
	}
	s.Time = begin.Add(time.Hour + time.Second)
	if _, err := s.WhoRenews(tls.ConnectionState{PeerCertificates: []*x509.Certificate{c}}); !errors.Is(err, ErrExpired) {
		t.Errorf("got %v, want ErrExpired", err)
	}
}

func TestClockSkewIsReported(t *testing.T) {
	s := founder(t)
	n := joined(t, s, Identity{Node: "n1"})
	n.Time = begin.Add(-Leeway)
	if _, serverErr, clientErr := handshake(s.Listener(), n.ToServer()); serverErr != nil || clientErr != nil {
		t.Errorf("the handshake failed with a tolerated skew: %v, %v", serverErr, clientErr)
	}
	n.Time = begin.Add(-time.Hour)
	for name, c := range map[string]*tls.Config{"a member": n.ToServer(), "a joining host": Joining(Hash(s.ca.certificate), n.clock.now)} {
		_, _, clientErr := handshake(s.Listener(), c)
		// The times are the client's clock, and the start of the certificate's validity: begin minus Leeway.
		if !errors.Is(clientErr, ErrClock) || !strings.Contains(clientErr.Error(), "2026-01-02T02:04:05Z") || !strings.Contains(clientErr.Error(), "2026-01-02T02:59:05Z") {
			t.Errorf("%s: got %v, want ErrClock with both times", name, clientErr)
		}
	}
	s.Time = begin.Add(-time.Hour) // the server's clock was set back, so it reissues its certificate
	if s.Time.Before(Due(s.Certificate())) && !s.Time.Before(s.Certificate().NotBefore) {
		t.Error("the certificate of the future counts as good")
	}
	if err := s.IssueOwn(s.ca, address); err != nil {
		t.Fatal(err)
	}
	if _, serverErr, clientErr := handshake(s.Listener(), s.ToServer()); serverErr != nil || clientErr != nil {
		t.Errorf("the handshake failed after the clock was set back: %v, %v", serverErr, clientErr)
	}
	if err := Clocks(begin, begin.Add(-Leeway)); err != nil {
		t.Error(err)
	}
	if err := Clocks(begin, begin.Add(Leeway+time.Second)); !errors.Is(err, ErrClock) || !strings.Contains(err.Error(), "03:04:05Z") || !strings.Contains(err.Error(), "03:09:06Z") {
		t.Errorf("got %v, want ErrClock with both times", err)
	}
}

func TestAStoreSurvivesARestart(t *testing.T) {
	s := founder(t)
	was := s.Certificate()
	s.reopen(t)
	if !s.Certificate().Equal(was) || s.Cluster() != network || !s.Identity().Server || s.Identity().Node != "s1" || !s.Joined() {
		t.Errorf("the store changed across a restart: %+v, %+v", s.Identity(), s.Cluster())
	}
	again, err := s.Found(s.sealer, Cluster{Name: "other"}, "s2", address)
	if err != nil || !again.certificate.Equal(s.ca.certificate) || s.Cluster().Name != "demo" || s.Identity().Node != "s1" {
		t.Errorf("a second Found: got %v, %v, %v; want the original CA, cluster and name", err, s.Cluster(), s.Identity())
	}
	// The five files are the node's key and certificate, the CA's key and certificate, and the cluster's settings.
	files, err := os.ReadDir(filepath.Join(s.dir, "pki"))
	if err != nil || len(files) != 5 {
		t.Errorf("%d files, %v; want 5", len(files), err)
	}
	for _, f := range files {
		text, err := os.ReadFile(filepath.Join(s.dir, "pki", f.Name()))
		if info, _ := f.Info(); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v; want mode 0600", f.Name(), info.Mode(), err)
		}
		if f.Name() == caKeyFile && bytes.Contains(text, []byte("PRIVATE")) {
			t.Error("the CA's key is stored in plaintext")
		}
	}
}

// Found creates a new cluster's CA and files. Repeating it after a crash must keep that CA.
func TestFoundResumesAfterACrash(t *testing.T) {
	s := founder(t)
	for _, file := range []string{certificateFile, caFile, clusterFile} {
		if err := os.Remove(s.path(file)); err != nil {
			t.Fatal(err)
		}
		s.reopen(t)
		if s.Joined() {
			t.Errorf("without %s it is a member", file)
		}
		again, err := s.Found(s.sealer, network, "s1", address)
		if err != nil || !again.certificate.Equal(s.ca.certificate) || !s.Joined() {
			t.Errorf("without %s: %v", file, err)
		}
		if err := os.Remove(s.path(certificateFile)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestBadDirectoriesAreRefused(t *testing.T) {
	for name, c := range map[string]struct {
		change    func(m, foreign *member) error
		wantError string
	}{
		"the key is open to others": {func(m, _ *member) error { return os.Chmod(m.path(keyFile), 0o640) }, "chmod 600"},
		"the key is missing":        {func(m, _ *member) error { return os.Remove(m.path(keyFile)) }, "restore the key"},
		"the key is broken":         {func(m, _ *member) error { return os.WriteFile(m.path(keyFile), []byte("x"), 0o600) }, keyFile},
		"another node's key":        {func(m, f *member) error { return os.Rename(f.path(keyFile), m.path(keyFile)) }, "not for this node's key"},
		"another cluster's CA":      {func(m, f *member) error { return os.Rename(f.path(caFile), m.path(caFile)) }, "not signed by this cluster's CA"},
		"the CA is missing":         {func(m, _ *member) error { return os.Remove(m.path(caFile)) }, "missing"},
		"the cluster is missing":    {func(m, _ *member) error { return os.Remove(m.path(clusterFile)) }, "missing"},
		"the cluster is broken":     {func(m, _ *member) error { return os.WriteFile(m.path(clusterFile), []byte("{"), 0o600) }, clusterFile},
		"the certificate is broken": {func(m, _ *member) error { return os.WriteFile(m.path(certificateFile), []byte("x"), 0o600) }, certificateFile},
		"another CA's key":          {func(m, f *member) error { return m.KeepCA(m.sealer, f.ca) }, ""},
	} {
		m := founder(t)
		if err := c.change(m, founder(t)); err != nil {
			t.Fatal(err)
		}
		s, err := Open(filepath.Join(m.dir, "pki"), m.clock.now)
		// Open does not read the CA's key, so only OpenCA detects that it belongs to another CA.
		if c.wantError == "" {
			if err != nil {
				t.Fatalf("%s: open the store: %v", name, err)
			}
			if _, err := s.OpenCA(m.sealer); err == nil || !strings.Contains(err.Error(), "two clusters") {
				t.Errorf("%s: missing or wrong error: %v", name, err)
			}
			continue
		}
		if err == nil || !strings.Contains(err.Error(), c.wantError) || !strings.Contains(err.Error(), m.dir) {
			t.Errorf("%s: missing or wrong error: %v", name, err)
		}
	}
}

func TestAMemberCannotJoinAnotherCluster(t *testing.T) {
	s, other := founder(t), founder(t)
	n := joined(t, s, Identity{Node: "n1"})
	c, err := other.ca.Machine(Identity{Node: "n1"}, n.key.Public(), begin)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Join(other.ca.certificate, c, network); err == nil || !strings.Contains(err.Error(), "troupe down --purge") {
		t.Errorf("got %v, want advice to purge the node", err)
	}
	if err := n.Renewed(c); !errors.Is(err, ErrForeign) {
		t.Errorf("renewed by another cluster: %v", err)
	}
	if _, err := n.Found(n.sealer, network, "n1", address); err == nil || !strings.Contains(err.Error(), "a worker node") {
		t.Errorf("Found on a worker: got %v, want a refusal", err)
	}
	if err := n.IssueOwn(other.ca, address); err == nil {
		t.Error("a node issued its own certificate")
	}
	blank := newMember(t)
	for name, err := range map[string]error{"renewed": blank.Renewed(c), "for another key": blank.Join(other.ca.certificate, c, network)} {
		if err == nil {
			t.Errorf("a host that has not joined accepted a certificate: %s", name)
		}
	}
	if _, _, clientErr := handshake(s.Listener(), blank.ToServer()); clientErr == nil {
		t.Error("a node that has not joined trusts a server")
	}
}

// The test prepends a line "ID KEY" to the sealer's key file, which makes that the current key. OpenCA must then
// re-encrypt the CA's key.
func TestTheCAKeyIsEncryptedWithTheNewestKey(t *testing.T) {
	s := founder(t)
	file := filepath.Join(s.dir, "seal.key")
	old, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, append([]byte("01020304 "+strings.Repeat("ab", 32)+"\n"), old...), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		s.reopen(t)
		if _, err := s.OpenCA(s.sealer); err != nil {
			t.Fatal(err)
		}
		if sealed, err := os.ReadFile(s.path(caKeyFile)); err != nil || !s.sealer.Current(sealed) {
			t.Errorf("the CA's key is not encrypted with the new key: %v", err)
		}
	}
}

func TestTheCARejectsInvalidRequests(t *testing.T) {
	s := founder(t)
	key := s.key.Public()
	for name, sign := range map[string]func() (*x509.Certificate, error){
		"a node without a name":      func() (*x509.Certificate, error) { return s.ca.Machine(Identity{}, key, begin) },
		"a node with a path":         func() (*x509.Certificate, error) { return s.ca.Machine(Identity{Node: "a/b"}, key, begin) },
		"a user without a name":      func() (*x509.Certificate, error) { return s.ca.User("", nil, key, 0, begin) },
		"a user with a line break":   func() (*x509.Certificate, error) { return s.ca.User("a\nb", nil, key, 0, begin) },
		"a user with invalid UTF-8":  func() (*x509.Certificate, error) { return s.ca.User("a\xff", nil, key, 0, begin) },
		"a user with a node's name":  func() (*x509.Certificate, error) { return s.ca.User("system:node:n1", nil, key, 0, begin) },
		"a user in the nodes' group": func() (*x509.Certificate, error) { return s.ca.User("a", []string{NodesGroup}, key, 0, begin) },
		"an empty group":             func() (*x509.Certificate, error) { return s.ca.User("a", []string{""}, key, 0, begin) },
		"too long a lifetime":        func() (*x509.Certificate, error) { return s.ca.User("a", nil, key, UserLifeMax+1, begin) },
		"a negative lifetime":        func() (*x509.Certificate, error) { return s.ca.User("a", nil, key, -time.Hour, begin) },
		"an invalid key":             func() (*x509.Certificate, error) { return s.ca.Machine(Identity{Node: "a"}, "key", begin) },
	} {
		if c, err := sign(); err == nil {
			t.Errorf("%s: issued a certificate for %v, want an error", name, c.Subject)
		}
	}
}

// The CA's signature is not enough if the identity in the certificate is malformed. A node's identity is exactly one
// URI of the form troupe://CLUSTER/ROLE/NODE/MACHINE-ID.
func TestMalformedIdentitiesAreRejected(t *testing.T) {
	s := founder(t)
	good := s.Identity()
	parse := func(text string) *url.URL {
		u, err := url.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		return u
	}
	base := "troupe://" + good.Cluster
	for _, uris := range [][]*url.URL{
		{},
		{good.uri(), good.uri()},
		{parse("spiffe://" + good.Cluster + good.uri().Path)},
		{parse("troupe://" + s.Machine() + good.uri().Path)},
		{parse(base + "/root/s1/" + s.Machine())},
		{parse(base + "/server/s1/" + strings.ToUpper(s.Machine()))},
		{parse(base + "/server/s1/x/" + s.Machine())},
		{parse(base + "/server/s1/" + s.Machine() + "?x=y")},
	} {
		c, err := s.ca.sign(&x509.Certificate{
			URIs: uris, NotAfter: begin.Add(time.Hour), ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}, Subject: pkix.Name{},
		}, s.key.Public(), begin)
		if err != nil {
			t.Fatal(err)
		}
		if who, err := s.Who(tls.ConnectionState{PeerCertificates: []*x509.Certificate{c}}); !errors.Is(err, ErrForeign) {
			t.Errorf("%v: %v, %v; want ErrForeign", uris, who, err)
		}
	}
	// A user's certificate is not valid for serving, and a node's cannot sign others.
	key, _ := NewKey()
	user, _ := s.ca.User("ada", nil, key.Public(), 0, begin)
	if _, err := s.enrollment.Load().verifySignature([]*x509.Certificate{user}, x509.ExtKeyUsageServerAuth); !errors.Is(err, ErrForeign) {
		t.Errorf("a user's certificate for serving: got %v, want ErrForeign", err)
	}
	forged, err := sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: "root", Organization: []string{MastersGroup}}, NotBefore: begin, NotAfter: begin.Add(time.Hour),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, s.Certificate(), key.Public(), s.key)
	if err != nil {
		t.Fatal(err)
	}
	if who, err := s.Who(tls.ConnectionState{PeerCertificates: []*x509.Certificate{forged, s.Certificate()}}); !errors.Is(err, ErrForeign) {
		t.Errorf("signed by a node: got %v, %v; want ErrForeign", who, err)
	}
}

func TestDueIsAfterTwoThirds(t *testing.T) {
	s := founder(t)
	if due := Due(s.Certificate()); !due.Equal(begin.Add(16 * time.Hour)) {
		t.Errorf("due at %s, want 16 of the 24 hours after it was issued", due)
	}
}

// badRequests are certificate requests that are refused.
func badRequests(t testing.TB) map[string][]byte {
	t.Helper()
	request := func(key crypto.Signer, err error) []byte {
		if err != nil {
			t.Fatal(err)
		}
		der, err := Request(key)
		if err != nil {
			t.Fatal(err)
		}
		return der
	}
	good := request(NewKey())
	forged := bytes.Clone(good)
	forged[len(forged)-1] ^= 1
	return map[string][]byte{
		"empty":             nil,
		"cut":               good[:len(good)-1],
		"more than one":     append(bytes.Clone(good), 0),
		"too long":          bytes.Repeat([]byte{0x30}, requestMax+1),
		"a wrong signature": forged,
		"another curve":     request(ecdsa.GenerateKey(elliptic.P384(), rand.Reader)),
		"another key type":  request(rsa.GenerateKey(rand.Reader, 2048)),
	}
}

func TestBadRequestsAreRefused(t *testing.T) {
	for name, der := range badRequests(t) {
		if _, err := ParseRequest(der); err == nil || !strings.Contains(err.Error(), "certificate request") {
			t.Errorf("%s: missing or wrong error: %v", name, err)
		}
	}
	key, _ := NewKey()
	der, err := Request(key)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := ParseRequest(der); err != nil || !got.Equal(&key.PublicKey) {
		t.Errorf("a valid request: got %v, want its public key", err)
	}
}

func FuzzRequest(f *testing.F) {
	key, err := NewKey()
	if err != nil {
		f.Fatal(err)
	}
	good, err := Request(key)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(good)
	for _, der := range badRequests(f) {
		f.Add(der)
	}
	ca, err := NewCA("fuzz", begin)
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, der []byte) {
		key, err := ParseRequest(der)
		if err != nil {
			return
		}
		if _, err := ca.Machine(Identity{Node: "n1"}, key, begin); err != nil {
			t.Errorf("cannot sign an accepted request: %v", err)
		}
	})
}

// The token key signs ServiceAccount tokens, so all servers of a cluster need the same one.
func TestTheTokenKeyIsDerivedFromTheCA(t *testing.T) {
	ca, err := NewCA("c", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	text, err := ca.PEM()
	if err != nil {
		t.Fatal(err)
	}
	elsewhere, err := ParseCA(text)
	if err != nil {
		t.Fatal(err)
	}
	other, err := NewCA("c", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	var keys []*ecdsa.PrivateKey
	for _, ca := range []*CA{ca, elsewhere, other} {
		key, err := ca.TokenKey()
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, key)
	}
	if !keys[0].Equal(keys[1]) {
		t.Error("two servers of a cluster have different keys")
	}
	if keys[0].Equal(keys[2]) || keys[0].PublicKey.Equal(ca.Certificate().PublicKey) {
		t.Error("the token key equals another cluster's or the CA's key")
	}
}

func TestARenamedNodeKeepsItsCA(t *testing.T) {
	sealer, err := seal.Load(filepath.Join(t.TempDir(), "seal.key"))
	if err != nil {
		t.Fatal(err)
	}
	s, err := Open(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	ca, err := s.Found(sealer, network, "n1")
	if err != nil {
		t.Fatal(err)
	}
	renamed := network
	renamed.Name, renamed.Services = "other", netip.MustParsePrefix("10.97.0.0/16")
	if err := s.Recertify(ca, renamed, "n2", address); err != nil {
		t.Fatal(err)
	}
	c := s.Certificate()
	for _, name := range []string{"n2", address.String(), "10.97.0.1", "127.0.0.1", ServerName} {
		if err := c.VerifyHostname(name); err != nil {
			t.Error(err)
		}
	}
	if s.Cluster() != renamed || s.Identity().Node != "n2" || !s.CA().Equal(ca.Certificate()) {
		t.Errorf("got %+v of %+v, want n2 in the renamed cluster with the same CA", s.Identity(), s.Cluster())
	}
}
