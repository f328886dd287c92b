package member

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestAnExpiredCertificateDependsOnItsNode(t *testing.T) {
	for _, test := range []struct {
		name         string
		age          time.Duration
		onlyNode     string // the certificate is for w1
		otherKey     bool
		wantLink     error
		wantIdentity int
	}{
		{name: "a member", age: 2 * pki.Renewable, onlyNode: "w1", wantIdentity: http.StatusOK},
		{name: "a recently deleted node", age: 2 * pki.MachineLife, onlyNode: "w2", wantLink: rights.ErrRemoved, wantIdentity: http.StatusOK},
		{name: "a deleted node", age: 2 * pki.Renewable, onlyNode: "w2", wantLink: rights.ErrRemoved, wantIdentity: http.StatusServiceUnavailable},
		{name: "a re-created node", age: 2 * pki.Renewable, onlyNode: "w1", otherKey: true, wantLink: rights.ErrRemoved, wantIdentity: http.StatusServiceUnavailable},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := must.Get(datadir.Read(agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}, slog.New(slog.DiscardHandler)))(t)
			sealer := must.Get(seal.Load(filepath.Join(d.Data, datadir.SealKey)))(t)
			store := must.Get(pki.Open(filepath.Join(d.Data, datadir.PKIDir), nil))(t)
			ca := must.Get(store.Found(sealer, pki.Cluster{Name: "test", Domain: "cluster.local"}, "s1"))(t)
			expired := must.Get(ca.Machine(pki.Identity{Node: "w1"}, must.Get(pki.NewKey())(t).Public(), time.Now().Add(-test.age)))(t)
			machine := pki.MachineID(expired.RawSubjectPublicKeyInfo)
			if test.otherKey {
				machine = "other"
			}
			c := &Cluster{store: store, settings: &settings.Settings{}, identity: d.Identity, removedServers: d.Servers}
			c.hub.Store(replicaWithNode(t, test.onlyNode, machine))

			link := tls.ConnectionState{PeerCertificates: []*x509.Certificate{expired}}
			if _, err := c.authenticateLink(link); !errors.Is(err, test.wantLink) {
				t.Errorf("an established link: got %v, want %v", err, test.wantLink)
			}
			if err := store.MachineListener(nil).VerifyConnection(link); !errors.Is(err, pki.ErrExpired) {
				t.Errorf("a new link: got %v, want ErrExpired", err)
			}
			if _, err := c.authenticate(link); !errors.Is(err, pki.ErrExpired) {
				t.Errorf("an API request: got %v, want ErrExpired", err)
			}
			request := httptest.NewRequest(http.MethodPost, "/troupe/identity", strings.NewReader("{}"))
			request.TLS = &link
			response := httptest.NewRecorder()
			c.serveIdentity(http.NotFoundHandler()).ServeHTTP(response, request)
			if response.Code != test.wantIdentity {
				t.Errorf("a request for the servers' addresses: got %d, want %d", response.Code, test.wantIdentity)
			}
		})
	}
}

func replicaWithNode(t *testing.T, name, machine string) *journal.Hub {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{pki.MachineAnnotation: machine}}}
	state := must.Get(journal.NewState(api.Decode).Apply(1, journal.Entry{
		Epoch:   journal.Epoch{Incarnation: 1, Term: 1},
		Changes: []journal.Change{{Key: api.Key{Resource: "nodes", Name: name}, Value: must.Get(api.Encode(node))(t)}},
	}))(t)
	return journal.NewHub(state)
}
