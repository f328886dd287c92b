package pki

import (
	"crypto/x509"
	"errors"
	"strings"
	"testing"
	"time"
)

func TestAnExpiredCredentialsErrorNamesTheCommand(t *testing.T) {
	issued := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		holder   Identity
		lifetime time.Duration
		want     string
	}{
		{Identity{User: "ann", Groups: []string{"a", "b"}}, UserLifeMax, "--user ann --group a --group b --ttl 8760h"},
		{Identity{User: "ann lee"}, time.Minute, `--user $'ann\040lee' --ttl 1h`},
		{Identity{User: "ann", Groups: []string{"a,b"}}, time.Hour, `--user ann --group $'\042a,b\042' --ttl 1h`},
	} {
		certificate := &x509.Certificate{NotBefore: issued.Add(-Leeway), NotAfter: issued.Add(c.lifetime)}
		err := checkValidity(certificate, c.holder, certificate.NotAfter.Add(time.Second))
		want := `"troupe credential create ` + c.want + ` FILE"`
		if !errors.Is(err, ErrExpired) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want ErrExpired with %s", err, want)
		}
	}
}
