package member

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestALinkOutlivesItsCertificateButNotItsNode(t *testing.T) {
	sealer := must.Get(seal.Load(filepath.Join(t.TempDir(), datadir.SealKey)))(t)
	c := &Cluster{store: must.Get(pki.Open(t.TempDir(), nil))(t)}
	ca := must.Get(c.store.Found(sealer, pki.Cluster{Name: "test", Domain: "cluster.local"}, "s1"))(t)
	expired := must.Get(ca.Machine(pki.Identity{Node: "w1"}, must.Get(pki.NewKey())(t).Public(), time.Now().Add(-2*pki.MachineLife)))(t)
	link := tls.ConnectionState{PeerCertificates: []*x509.Certificate{expired}}
	for _, step := range []struct {
		onlyNode string
		want     error
	}{
		{"w1", nil},
		{"w2", rights.ErrRemoved},
	} {
		annotations := map[string]string{pki.MachineAnnotation: pki.MachineID(expired.RawSubjectPublicKeyInfo)}
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: step.onlyNode, Annotations: annotations}}
		state := must.Get(journal.NewState(api.Decode).Apply(1, journal.Entry{
			Epoch:   journal.Epoch{Incarnation: 1, Term: 1},
			Changes: []journal.Change{{Key: api.Key{Resource: "nodes", Name: node.Name}, Value: must.Get(api.Encode(node))(t)}},
		}))(t)
		c.hub.Store(journal.NewHub(state))
		if _, err := c.authenticateLink(link); !errors.Is(err, step.want) {
			t.Errorf("with Node %s: got %v, want %v", node.Name, err, step.want)
		}
		if _, err := c.authenticate(link); !errors.Is(err, pki.ErrExpired) {
			t.Errorf("an API request: got %v, want ErrExpired", err)
		}
	}
}
