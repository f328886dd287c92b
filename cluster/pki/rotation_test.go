package pki

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	jose "gopkg.in/go-jose/go-jose.v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
)

// A CA rotation has three steps: Start makes a new CA trusted, Switch makes it sign, and Finish retires the old one.
// Each returns a signed CAState for the nodes to adopt. Running pods keep getting a serving certificate from their old
// CA until Finish is called with releasePods, its boolean argument.
//
// From pki_test.go, founder creates a cluster with the server s1, and joined adds a node. All clocks are set to the
// time begin, and 10.96.0.1 is the IP of the kubernetes Service. Joining configures a host whose join token has that
// CA's hash.

// replicaWith is a replica in which signed is published.
func replicaWith(t *testing.T, signed string) *journal.State {
	n := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: StateHolder.Name, Annotations: map[string]string{StateAnnotation: signed}}}
	return must.Get(journal.NewState(api.Decode).Apply(1, journal.Entry{
		Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Changes: []journal.Change{{Key: StateHolder, Value: must.Get(api.Encode(n))(t)}},
	}))(t)
}

// rotating is a server and a worker node. Both restart after every step.
type rotating struct {
	t              *testing.T
	server, worker *member
}

func newRotating(t *testing.T) rotating {
	s := founder(t)
	return rotating{t, s, joined(t, s, Identity{Node: "w"})}
}

// apply makes both nodes adopt next, restarts them, and checks that they still connect.
func (r rotating) apply(next *CAState, err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
	for _, m := range []*member{r.server, r.worker} {
		if err := m.Adopt(m.Latest(replicaWith(r.t, next.Signed()))); err != nil {
			r.t.Fatal(err)
		}
		if m.reopen(r.t); m.State().Signed() != next.Signed() {
			r.t.Fatalf("%s has generation %d, want %d", m.Identity(), m.State().Generation, next.Generation)
		}
	}
	r.server.ca = must.Get(r.server.OpenCA(r.server.sealer))(r.t)
	r.connect()
}

// connect checks that the nodes accept each other.
func (r rotating) connect() {
	r.t.Helper()
	for _, pair := range [][2]*tls.Config{
		{r.server.Listener(), r.worker.ToServer()},
		{r.server.MachineListener(nil), r.worker.ToNode("s1")},
		{r.worker.Listener(), r.server.ToNode("w")},
	} {
		if _, serverErr, clientErr := handshake(pair[0], pair[1]); serverErr != nil || clientErr != nil {
			r.t.Fatalf("generation %d: server: %v; client: %v", r.server.State().Generation, serverErr, clientErr)
		}
	}
}

// switchSigner runs Start and Switch, and renews both nodes' certificates.
func (r rotating) switchSigner() {
	r.t.Helper()
	r.apply(r.server.Start(r.server.State()))
	r.apply(r.server.Switch(r.server.State()))
	if err := r.worker.Renewed(must.Get(r.server.ca.Machine(r.worker.Identity(), r.worker.key.Public(), begin))(r.t)); err != nil {
		r.t.Fatal(err)
	}
	r.connect()
	if err := r.server.IssueOwn(r.server.ca, address); err != nil {
		r.t.Fatal(err)
	}
	r.connect()
}

// client verifies the server as kubectl and pods do. With a CA it also presents a user's certificate.
func client(t *testing.T, roots []byte, name string, ca *CA) *tls.Config {
	c := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: name, Time: func() time.Time { return begin }}
	c.RootCAs.AppendCertsFromPEM(roots)
	if ca != nil {
		key := must.Get(NewKey())(t)
		c.Certificates = []tls.Certificate{{PrivateKey: key, Certificate: [][]byte{must.Get(ca.User("ann", nil, key.Public(), 0, begin))(t).Raw}}}
	}
	return c
}

func kubeconfig(t *testing.T, ca *CA) *tls.Config {
	return client(t, InitialAuthority(ca).ClientCAs(), ServerNameOf(ca.certificate), ca)
}

// expect checks which clients can complete a handshake with the server.
func (r rotating) expect(works map[string]*tls.Config, fails map[string]*tls.Config) {
	r.t.Helper()
	for want, clients := range map[bool]map[string]*tls.Config{true: works, false: fails} {
		for name, c := range clients {
			_, serverErr, clientErr := handshake(r.server.Listener(), c)
			if err := errors.Join(serverErr, clientErr); (err == nil) != want {
				r.t.Errorf("generation %d: %s: error %v, want success: %t", r.server.State().Generation, name, err, want)
			}
		}
	}
}

// The CA is rotated twice, from a to b to c. Each pod trusts only the bundle that it started with.
func TestRotation(t *testing.T) {
	type clients = map[string]*tls.Config
	const serviceIP = "10.96.0.1"
	r := newRotating(t)
	a := r.server.ca
	firstPod := client(t, r.server.State().PodBundle(), serviceIP, nil)
	now := func() time.Time { return begin }

	r.switchSigner()
	b := r.server.ca
	secondPod := client(t, r.server.State().PodBundle(), "kubernetes.default.svc", nil)
	r.expect(clients{
		"old kubeconfig": kubeconfig(t, a), "new kubeconfig": kubeconfig(t, b), "old pod": firstPod, "new pod": secondPod,
		"old join token": Joining(Hash(a.certificate), now), "new join token": Joining(Hash(b.certificate), now),
	}, nil)
	if err := r.worker.Renewed(must.Get(a.Machine(r.worker.Identity(), r.worker.key.Public(), begin))(t)); err == nil {
		t.Error("a node went back to a certificate of the old CA")
	}

	r.apply(r.server.Finish(r.server.State(), false))
	r.expect(
		clients{"new kubeconfig": kubeconfig(t, b), "old pod": firstPod, "new pod": secondPod},
		clients{"old kubeconfig": kubeconfig(t, a), "old certificate": client(t, InitialAuthority(b).ClientCAs(), ServerNameOf(b.certificate), a), "old join token": Joining(Hash(a.certificate), now)})
	if err := r.worker.Belongs(Hash(a.certificate)); err != nil {
		t.Errorf("a node that still has its first join token in its configuration: %v", err)
	}

	r.switchSigner()
	c := r.server.ca
	thirdPod := client(t, r.server.State().PodBundle(), serviceIP, nil)
	r.apply(r.server.Finish(r.server.State(), false))
	r.expect(clients{"third kubeconfig": kubeconfig(t, c), "first pod": firstPod, "second pod": secondPod, "third pod": thirdPod}, clients{"second kubeconfig": kubeconfig(t, b)})

	r.apply(r.server.Finish(r.server.State(), true))
	r.expect(clients{"third pod": thirdPod, "newest pod": client(t, r.server.State().PodBundle(), serviceIP, nil)}, clients{"first pod": firstPod})
	if cas, _, err := r.server.readKeys(r.server.sealer); err != nil || len(cas) != 1 || !cas[0].certificate.Equal(c.certificate) {
		t.Errorf("the server keeps %d keys: %v; want only the newest CA's", len(cas), err)
	}
	if !slices.Equal(r.server.State().PodBundle(), InitialAuthority(c).ClientCAs()) {
		t.Error("pods still trust an old CA")
	}
}

// Latest returns the published state if the node accepts it, and otherwise the node's own. Outdated tells a server that
// the published state must be replaced.
func TestOnlyANewerStateOfATrustedCAIsAdopted(t *testing.T) {
	r := newRotating(t)
	old := r.server.ca
	r.switchSigner()
	overlap := r.server.State()
	r.apply(r.server.Finish(overlap, true))
	own := r.worker.State()
	forge := func(by *CA) string {
		s := CAState{Generation: own.Generation + 1, Signer: must.Get(by.public())(t)}
		if err := s.sign([]*CA{by}); err != nil {
			t.Fatal(err)
		}
		return s.signed
	}
	next := must.Get(r.server.Start(r.server.State()))(t).Signed()
	payloadOf := func(signed string) string {
		return base64.RawURLEncoding.EncodeToString(must.Get(jose.ParseSigned(signed))(t).UnsafePayloadWithoutVerification())
	}
	unsigned := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + payloadOf(next) + "."
	swapped := strings.Replace(own.Signed(), payloadOf(own.Signed()), payloadOf(next), 1)
	for name, signed := range map[string]string{
		"missing": "", "not a state": "x.y", "replayed": overlap.Signed(), "unsigned": unsigned, "another state's signature": swapped,
		"signed by the retired CA": forge(old), "signed by another cluster": forge(founder(t).ca),
	} {
		if r.worker.Latest(replicaWith(t, signed)) != own || !r.server.Outdated(signed) {
			t.Errorf("%s: the state is accepted", name)
		}
	}
	if r.worker.Latest(replicaWith(t, next)).Signed() != next || r.server.Outdated(next) || r.server.Outdated(own.Signed()) {
		t.Error("an authentic state is not accepted")
	}
}

func TestAServerRebuildsItsCAFileDuringARotation(t *testing.T) {
	r := newRotating(t)
	r.switchSigner()
	s, overlap := r.server, r.server.State()
	if err := os.Remove(s.path(caFile)); err != nil {
		t.Fatal(err)
	}
	files := Inspect(filepath.Join(s.dir, "pki"))
	if err := files.Reissue(must.Get(files.CA(s.sealer))(t), network, "s1"); err != nil {
		t.Fatal(err)
	}
	s.reopen(t)
	if err := s.IssueOwn(must.Get(s.OpenCA(s.sealer))(t)); err != nil { // as the agent does at startup
		t.Fatal(err)
	}
	r.apply(overlap, nil)
}

func FuzzParseState(f *testing.F) {
	ca := must.Get(NewCA("fuzz", begin))(f)
	state := CAState{Generation: 1, Signer: must.Get(ca.public())(f), Next: must.Get(must.Get(ca.successor(begin))(f).public())(f)}
	if err := state.sign([]*CA{ca}); err != nil {
		f.Fatal(err)
	}
	for _, seed := range []string{state.signed, state.signed + ".AA", state.signed[1:], "", "..", "e30.AA"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, signed string) {
		if s, err := stateOf(ca.certificate, signed); err == nil && signed != "" && s.Next.ID() != state.Next.ID() {
			t.Errorf("accepted a state that was never signed: %+v", s)
		}
	})
}
