package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

func TestExpiredCAsAreRenewedWithTheirKeys(t *testing.T) {
	for _, c := range []struct {
		name    string
		prepare func(rotating)
	}{
		{"never rotated", func(rotating) {}},
		{"during a rotation", rotating.switchSigner},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRotating(t)
			c.prepare(r)
			s, w := r.server, r.worker
			id := s.State().Signer.ID()
			later := begin.AddDate(11, 0, 0)
			s.Time, w.Time = later, later
			if err := s.IssueOwn(s.ca); !errors.Is(err, ErrExpired) || !strings.Contains(err.Error(), "troupe ca renew") {
				t.Errorf("got %v, want ErrExpired with the command", err)
			}
			for _, want := range []bool{true, false} {
				if renewed := must.Get(s.RenewCAs())(t); renewed != want {
					t.Fatalf("renewed: %t, want %t", renewed, want)
				}
			}
			s.reopen(t)
			s.ca = must.Get(s.OpenCA(s.sealer))(t)
			// The worker renews its certificate before it learns of the renewed CA.
			certificate := must.Get(s.ca.Renew(w.Identity(), w.Certificate(), later))(t)
			if err := errors.Join(s.IssueOwn(s.ca, address), w.Renewed(certificate)); err != nil {
				t.Fatal(err)
			}
			r.connect()
			r.apply(s.State(), nil)
			if got := w.State().Signer.ID(); got != id {
				t.Errorf("the signer is %s, want %s", got, id)
			}
			pod := client(t, w.State().PodBundle(), "kubernetes.default.svc", nil)
			pod.Time = s.clock.now
			if _, _, err := handshake(s.Listener(), pod); err != nil {
				t.Errorf("a pod rejects the server: %v", err)
			}
		})
	}
}

func TestServersRenewTheCAToTheSameCertificate(t *testing.T) {
	first := founder(t)
	second := joined(t, first, Identity{Node: "s2", Server: true})
	if err := second.KeepCA(second.sealer, first.ca); err != nil {
		t.Fatal(err)
	}
	for day, s := range []*member{first, second} {
		s.Time = begin.AddDate(25, 0, day)
		must.Get(s.RenewCAs())(t)
	}
	if !slices.Equal(first.State().PodBundle(), second.State().PodBundle()) || first.Outdated(second.State().Signed()) {
		t.Error("the servers disagree about the CA")
	}
}

func TestAWrongClockLeavesNoLastingDates(t *testing.T) {
	for _, wrong := range []time.Time{time.Unix(0, 0), begin.AddDate(1, 0, 0)} {
		ca := must.Get(NewCA("demo", wrong))(t)
		text := must.Get(ca.FrontProxyClient(wrong))(t)
		proxy := must.Get(tls.X509KeyPair(text, text))(t)
		for _, c := range []*x509.Certificate{ca.certificate, proxy.Leaf} {
			if begin.Before(c.NotBefore) || begin.After(c.NotAfter) {
				t.Errorf("%s, issued at %s, is not valid after the correction", c.Subject, wrong)
			}
		}
		node := Identity{Node: "n1"}
		old := must.Get(ca.Machine(node, must.Get(NewKey())(t).Public(), wrong))(t)
		if renewed := must.Get(ca.Renew(node, old, begin))(t); !renewed.NotAfter.Equal(begin.Add(MachineLife)) {
			t.Errorf("a certificate issued at %s is renewed until %s, want the normal lifetime", wrong, renewed.NotAfter)
		}
	}
}
