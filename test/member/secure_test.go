//go:build integration

package member

import (
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/membership"
)

func TestConsulThatSpeaksTLS(t *testing.T) {
	t.Parallel()
	ca, err := newAuthority()
	if err != nil {
		t.Fatal(err)
	}
	other, err := newAuthority()
	if err != nil {
		t.Fatal(err)
	}
	c := newSecureConsul(t, ca, ca.files(t, consulName))
	c.Start()
	own := ca.files(t, "machine")
	for name, test := range map[string]struct {
		change func(*certified)
		want   string // in the error
	}{
		"all is right":              {func(*certified) {}, ""},
		"the CA is another":         {func(f *certified) { f.ca = other.files(t, "x").ca }, "unknown authority"},
		"the CA is missing":         {func(f *certified) { f.ca += ".none" }, "--consul-ca"},
		"the CA is no certificate":  {func(f *certified) { f.ca = f.key }, "--consul-ca"},
		"no certificate":            {func(f *certified) { f.cert, f.key = "", "" }, "tls: "},
		"a certificate of others":   {func(f *certified) { o := other.files(t, "x"); f.cert, f.key = o.cert, o.key }, "tls: "},
		"the key is of another one": {func(f *certified) { f.key = ca.files(t, "x").key }, "--consul-key"},
		"no server name":            {func(f *certified) { f.name = "" }, "127.101."},
	} {
		f := own
		test.change(&f)
		_, err := consul.Find(t.Context(), consul.Config{
			Address: c.url, CA: f.ca, Cert: f.cert, Key: f.key, ServerName: f.name, Name: "test", Self: membership.Member{Machine: "x"},
		})
		if test.want == "" && err != nil || test.want != "" && (err == nil || !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: %v, want %q", name, err, test.want)
		}
	}

	// A certificate is renewed under a machine that runs.
	b := newBench(t, c)
	s := b.setup("a")
	s.Consul, s.Certified = c.url, own
	m := b.run(s)
	eventually(t, "it is registered", func() error {
		nodes, _, err := c.registered()
		if err == nil && len(nodes) != 1 {
			err = errNotYet
		}
		return err
	})
	good, err := os.ReadFile(own.cert)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(own.cert, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	c.Stop()
	c.Start()
	eventually(t, "a bad certificate is told", func() error {
		err := m.provider.Err()
		return yet(err != nil && strings.Contains(err.Error(), "--consul-cert"))
	})
	if err := os.WriteFile(own.cert, good, 0o600); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the new one is taken", m.provider.Err)
}

// A machine's own Consul agent that starts again takes the machine out of Consul
// for a while, and not out of the cluster.
func TestAConsulAgentStartsAgain(t *testing.T) {
	t.Parallel()
	c := startConsul(t, "")
	b := newBench(t, c)
	agent := c.newClient()
	agent.Start()
	all := b.start("a", "b")
	s := b.setup("c", membership.Server)
	s.Consul = agent.address
	local := b.spawn(s)
	b.agree("a b c", all...)
	seen := []*steady{watch(all[0]), watch(all[1])}
	leave := func() {
		agent.Stop()
		if err := c.call(http.MethodPut, "/v1/catalog/deregister", "", map[string]string{"Node": agent.name}, nil); err != nil {
			t.Fatal(err)
		}
		b.registered("a b")
	}
	leave()
	time.Sleep(2 * b.ttl) // what Consul does not show is given up by then
	agent.Start()
	b.registered("a b c")
	for _, s := range seen {
		s.only(t, "a b c")
	}
	// It is another thing when the machine ends meanwhile.
	leave()
	local.kill()
	b.agree("a b", all...)
}
