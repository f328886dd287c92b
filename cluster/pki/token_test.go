package pki

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A join token carries a role, an ID, a secret, the SHA-256 hash of the cluster's CA, and optionally server addresses.
// The array passed to NewToken is that hash, whose value does not matter here.

func TestATokenIsOneWord(t *testing.T) {
	for _, role := range []Role{RoleServer, RoleNode} {
		token := NewToken(role, [32]byte{1, 2, 3})
		text := token.Text()
		// In base32, the 5-byte ID has 8 characters. The secret, hash and checksum (16+32+4 bytes) have 84.
		if !regexp.MustCompile(`^troupe_` + string(role) + `_[a-z2-7]{8}_[a-z2-7]{84}$`).MatchString(text) {
			t.Errorf("got the token %s, want troupe_ROLE_ID_DATA in lower-case base32", text)
		}
		for _, copied := range []string{text, text + "\n", "  " + text} {
			if got, err := ParseToken(copied); err != nil || got != token {
				t.Errorf("parse %q: %v, %v; want the original token", copied, got, err)
			}
		}
		if shown := token.String(); strings.Contains(shown, text[len(text)-80:]) || !strings.Contains(shown, token.ID) {
			t.Errorf("String returned %s, want the ID without the secret", shown)
		}
	}
	one, other := NewToken(RoleNode, [32]byte{}), NewToken(RoleNode, [32]byte{})
	if one.Text() == other.Text() {
		t.Error("two new tokens are equal")
	}
}

var someServers = []netip.AddrPort{netip.MustParseAddrPort("10.0.0.1:7420"), netip.MustParseAddrPort("[2001:db8::1]:443")}

func TestATokenCarriesServerAddresses(t *testing.T) {
	plain := NewToken(RoleServer, [32]byte{1})
	token, err := ParseToken(plain.WithServers(someServers...).Text())
	if want := []string{"10.0.0.1:7420", "[2001:db8::1]:443"}; err != nil || !slices.Equal(token.Servers(), want) {
		t.Errorf("servers %v, %v; want %v", token.Servers(), err, want)
	}
	if !token.Proves(plain.ID, RoleServer, plain.Proof(RoleServer)) {
		t.Error("the addresses have changed the proof")
	}
	if many := plain.WithServers(slices.Repeat(someServers, 50)...); len(many.Servers()) != maxTokenServers {
		t.Errorf("the token has %d addresses, want %d", len(many.Servers()), maxTokenServers)
	}
}

func TestACutOrMistypedTokenIsNoticed(t *testing.T) {
	text := NewToken(RoleNode, [32]byte{}).WithServers(someServers...).Text()
	bad := []string{"", "troupe", text + "_", text + "a", text + text, strings.ToUpper(text), strings.Replace(text, "_node_", "_server_", 1), strings.Replace(text, "_node_", "_root_", 1)}
	for i := range text {
		bad = append(bad, text[:i])
		for _, other := range "ab" {
			if changed := text[:i] + string(other) + text[i+1:]; changed != text {
				bad = append(bad, changed)
			}
		}
	}
	// The token's checksum must catch each change. No error may quote what follows the 7 characters of "troupe_".
	for _, b := range bad {
		if _, err := ParseToken(b); err == nil {
			t.Errorf("%q was accepted", b)
		} else if b != "" && len(b) > 20 && strings.Contains(err.Error(), b[7:20]) {
			t.Errorf("the error reveals the token: %v", err)
		}
	}
}

// A proof is the hash of a join token's role, ID and secret, which servers store instead of the token.
func TestAProofMatchesOnlyItsToken(t *testing.T) {
	token := NewToken(RoleNode, [32]byte{})
	proof := token.Proof(RoleNode)
	if strings.Contains(token.Text(), proof) || !token.Proves(token.ID, RoleNode, proof) {
		t.Error("the token contains its proof, or does not match it")
	}
	other := token
	other.Secret[0] ^= 1
	raised := token
	raised.Role = RoleServer
	for name, ok := range map[string]bool{
		"another secret":              other.Proves(token.ID, RoleNode, proof),
		"another id":                  token.Proves("abcdefgh", RoleNode, proof),
		"another role":                token.Proves(token.ID, RoleServer, proof),
		"another role in its text":    raised.Proves(token.ID, RoleNode, proof),
		"a proof without a role":      token.Proves(token.ID, RoleNode, ""),
		"the proof of the other role": token.Proves(token.ID, RoleNode, token.Proof(RoleServer)),
	} {
		if ok {
			t.Errorf("%s: the proof matches, want a mismatch", name)
		}
	}
}

func FuzzToken(f *testing.F) {
	text := NewToken(RoleServer, [32]byte{1}).Text()
	for _, seed := range []string{text, NewToken(RoleNode, [32]byte{}).WithServers(someServers...).Text(), text[:40], strings.ToUpper(text), "troupe_node__", "troupe_node_aaaaaaaa_\n", "___", ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		token, err := ParseToken(text)
		if err == nil && token.Text() != strings.TrimSpace(text) {
			t.Errorf("two texts parse as the same token: %q and %q", text, token.Text())
		}
	})
}
