//go:build linux

package node

import (
	"crypto/x509"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestAnExpiredCAIsFoundOnSingleNodesAndMembers(t *testing.T) {
	now := time.Now()
	ca := must.Get(pki.NewCA("test", now))(t).Certificate()
	for _, dir := range []string{"api", "pki"} {
		dirs := agentdirs.Dirs{Data: t.TempDir()}
		for _, file := range []string{"ca.crt", "machine.crt"} {
			must.Succeed(t, cert.WriteCert(filepath.Join(dirs.Data, dir, file), must.Get(cert.EncodeCertificates(ca))(t)))
		}
		if valid, expired := caExpiredAt(dirs, now), caExpiredAt(dirs, now.AddDate(11, 0, 0)); !valid.IsZero() || !expired.Equal(ca.NotAfter) {
			t.Errorf("%s: got %v now and %v in 11 years, want the zero time and %v", dir, valid, expired, ca.NotAfter)
		}
	}
}

func TestCertificateProblem(t *testing.T) {
	dirs := agentdirs.Dirs{Data: t.TempDir()}
	now := time.Now()
	if got := certificateProblem(dirs, now); got != "" {
		t.Errorf("a single node: got %q, want no problem", got)
	}
	ca := must.Get(pki.NewCA("test", now))(t)
	own := must.Get(ca.Machine(pki.Identity{Node: "n1"}, must.Get(pki.NewKey())(t).Public(), now))(t)
	write := func(file string, c *x509.Certificate) error {
		return cert.WriteCert(filepath.Join(dirs.Data, "pki", file), must.Get(cert.EncodeCertificates(c))(t))
	}
	if err := errors.Join(write("ca.crt", ca.Certificate()), write("machine.crt", own)); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		years               int
		wantJoin, wantRenew bool
	}{
		{years: 0},
		{years: 1, wantJoin: true},
		{years: 11, wantJoin: true, wantRenew: true},
	} {
		got := certificateProblem(dirs, now.AddDate(test.years, 0, 0))
		if strings.Contains(got, "--join TOKEN") != test.wantJoin || strings.Contains(got, "troupe ca renew") != test.wantRenew {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}
