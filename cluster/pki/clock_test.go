package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"strings"
	"testing"
)

// The helpers are in pki_test.go. Each node has its own fake clock, Time, which starts at begin. Who authenticates a
// client, and WhoRenews does so for a certificate renewal, with looser rules for the dates.
//
// founder creates a cluster with its server s1, and joined adds a worker whose certificate is dated by the server's
// clock. handshake returns the client's error last. A node's certificate lasts 24 hours, and a CA's ten years (caLife).

// The server's clock is set back by 40 days. It must still issue its own certificate, and the errors on both sides
// must point to the clocks.
func TestAServerStartsWithItsClockBeforeItsCA(t *testing.T) {
	s := founder(t)
	n := joined(t, s, Identity{Node: "n1"})
	s.Time = begin.AddDate(0, 0, -40)
	if err := s.IssueOwn(s.ca, address); err != nil {
		t.Fatal(err)
	}
	// For the worker, the server's new certificate expired 39 days ago: 40 days less its lifetime.
	if _, _, err := handshake(s.Listener(), n.ToServer()); !errors.Is(err, ErrExpired) || !strings.Contains(err.Error(), "at least 39d ahead") {
		t.Errorf("the worker reports: %v; want ErrExpired with the clock offset", err)
	}
	if _, err := s.Who(tls.ConnectionState{PeerCertificates: []*x509.Certificate{n.Certificate()}}); !errors.Is(err, ErrClock) || !strings.Contains(err.Error(), "at least 40d behind") {
		t.Errorf("the server reports: %v; want ErrClock with the clock offset", err)
	}
	s.Time = begin.Add(2 * caLife)
	if err := s.IssueOwn(s.ca, address); !errors.Is(err, ErrExpired) || !strings.Contains(err.Error(), "clock") {
		t.Errorf("after the CA's expiry: %v, want ErrExpired with a hint at the clock", err)
	}
}

// The cluster is created with the clock 400 days ahead, which is then corrected.
func TestCertificatesHealAfterAClockThatWasAhead(t *testing.T) {
	s := newMember(t)
	s.Time = begin.AddDate(0, 0, 400)
	var err error
	if s.ca, err = s.Found(s.sealer, network, "s1", address); err != nil {
		t.Fatal(err)
	}
	worker := tls.ConnectionState{PeerCertificates: []*x509.Certificate{joined(t, s, Identity{Node: "n1"}).Certificate()}}
	s.Time = begin
	if _, err := s.Who(worker); !errors.Is(err, ErrClock) {
		t.Errorf("a certificate from the future authenticates: %v", err)
	}
	if _, err := s.WhoRenews(worker); err != nil {
		t.Errorf("the worker cannot renew its certificate: %v", err)
	}
	if err := s.IssueOwn(s.ca, address); err != nil {
		t.Fatal(err)
	}
	// The CA is valid at begin too, because wallclock.Backdate has moved the start of its validity far back.
	if _, err := s.Certificate().Verify(x509.VerifyOptions{Roots: s.enrollment.Load().pool, CurrentTime: begin}); err != nil {
		t.Errorf("a client rejects the server: %v", err)
	}
}
