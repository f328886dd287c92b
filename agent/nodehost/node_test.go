package nodehost

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"

	"github.com/troupe-sh/troupe/runtime/host"
)

func TestOnlyValidRegistryCredentialsAreLoaded(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config.json")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(`{"auths": {"a.test": {"username": "a", "password": "1"}}}`)
	if keys, err := ReadRegistryAuth(file); err != nil || keys == nil {
		t.Errorf("ReadRegistryAuth = %v, %v; want credentials", keys, err)
	}
	write(`{"auths": {"a.test": {}}}`)
	if _, err := ReadRegistryAuth(file); err == nil || !strings.HasPrefix(err.Error(), "registryAuth: "+file+": ") {
		t.Errorf("an invalid file: got %v, want an error that names it", err)
	}
	if _, err := ReadRegistryAuth(file + ".none"); err == nil {
		t.Error("a missing file causes no error")
	}
	if keys, err := ReadRegistryAuth(""); err != nil || keys != nil {
		t.Errorf("no file: %v, %v", keys, err)
	}
}

// A node that loses its address, as after a new DHCP lease, may switch only to another address of the same interface.
func TestANodeMovesOnlyWithinItsInterface(t *testing.T) {
	on := func(iface, address string) host.Network {
		return host.Network{Prefix: netip.MustParsePrefix(address), Interface: iface}
	}
	old, next, bridge := on("eth0", "192.0.2.1/24"), on("eth0", "192.0.2.2/24"), on("docker0", "172.17.0.1/16")
	w := addressWatch{address: old.Prefix.Addr()}
	if w.isGone([]host.Network{next, old, bridge}) {
		t.Error("a second address counts as a change")
	}
	if outage := []host.Network{bridge}; !w.isGone(outage) || w.isSuccessor(outage, bridge.Prefix.Addr()) {
		t.Error("the node moves to another interface during an outage")
	}
	if renewed := []host.Network{next, bridge}; !w.isGone(renewed) || !w.isSuccessor(renewed, next.Prefix.Addr()) {
		t.Error("the node does not move to its interface's new address")
	}
}

// Correcting the server's clock would invalidate the ServiceAccount token, so the node relies on it for only a minute.
// A skew of up to a minute is tolerated.
func TestATokenFromASkewedServerIsRenewedSoon(t *testing.T) {
	now := time.Now()
	for skew, want := range map[time.Duration]time.Duration{0: time.Hour, -20 * time.Second: time.Hour, 3 * time.Hour: time.Minute, -3 * time.Hour: time.Minute} {
		var r authenticationv1.TokenRequest
		r.Spec.ExpirationSeconds, r.Status.ExpirationTimestamp.Time = new(int64(3600)), now.Add(time.Hour+skew)
		if got := tokenLifetime(&r, now); got != want {
			t.Errorf("with a skew of %s: %s, want %s", skew, got, want)
		}
	}
}
