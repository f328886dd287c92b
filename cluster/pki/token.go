package pki

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base32"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"net/netip"
	"strings"
)

// Role is the role of the node that joins with a token.
type Role string

// The roles.
const (
	RoleServer Role = roleServer
	RoleNode   Role = roleNode
	// RoleWitness is a server that runs no pods. Its certificate is that of any server.
	RoleWitness Role = "witness"
)

// IsServer reports whether a node with the role stores the journal.
func (r Role) IsServer() bool { return r == RoleServer || r == RoleWitness }

// ParseRole reads a role.
func ParseRole(text string) (Role, error) {
	switch r := Role(text); r {
	case RoleServer, RoleNode, RoleWitness:
		return r, nil
	}
	return "", fmt.Errorf("role %q: must be %q, %q or %q", text, RoleServer, RoleNode, RoleWitness)
}

// Token lets one node join. Its text is one word of letters, digits and
// underscores, which a double click selects whole:
//
//	troupe_ROLE_ID_REST
//
// where REST is, in base 32, the secret, the hash of the cluster's CA, any number of
// server addresses, and the CRC-32 of everything before it. The role and the addresses
// are hints for the joining node: the servers decide by the stored role.
type Token struct {
	Role   Role
	ID     string            // of the Secret bootstrap-token-ID
	Secret [secretSize]byte  // authenticates the joining node
	CA     [sha256.Size]byte // the [Hash] of the cluster's CA

	servers string // each address in binary form, after a byte with its length
}

// maxTokenServers keeps a token short enough to copy.
const maxTokenServers = 5

// WithServers returns t with the first few of these TLS addresses of servers.
func (t Token) WithServers(servers ...netip.AddrPort) Token {
	var all []byte
	for _, at := range servers[:min(len(servers), maxTokenServers)] {
		encoded, _ := at.MarshalBinary() // never fails
		all = append(all, byte(len(encoded)))
		all = append(all, encoded...)
	}
	t.servers = string(all)
	return t
}

// Servers returns the addresses in t, as HOST:PORT.
func (t Token) Servers() (servers []string) {
	for _, at := range parseServers([]byte(t.servers)) {
		servers = append(servers, at.String())
	}
	return servers
}

// parseServers decodes addresses that each follow a length byte. It stops at the first malformed address.
func parseServers(b []byte) (servers []netip.AddrPort) {
	for len(b) > 0 && len(b) > int(b[0]) {
		var at netip.AddrPort
		end := 1 + int(b[0])
		if at.UnmarshalBinary(b[1:end]) != nil || !at.IsValid() {
			break
		}
		servers = append(servers, at)
		b = b[end:]
	}
	return servers
}

const (
	tokenPrefix = "troupe"
	idSize      = 5 // bytes: 8 characters
	secretSize  = 16
	sumSize     = crc32.Size
)

var tokenEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// NewToken generates a token for the cluster whose CA has that hash.
func NewToken(r Role, ca [sha256.Size]byte) Token {
	t := Token{Role: r, CA: ca}
	id := make([]byte, idSize)
	rand.Read(id) // never fails
	rand.Read(t.Secret[:])
	t.ID = tokenEncoding.EncodeToString(id)
	return t
}

// Text returns the full token, including its secret.
func (t Token) Text() string {
	head := t.head()
	rest := bytes.Join([][]byte{t.Secret[:], t.CA[:], []byte(t.servers)}, nil)
	return head + tokenEncoding.EncodeToString(append(rest, checksum(head, rest)...))
}

func (t Token) head() string { return fmt.Sprintf("%s_%s_%s_", tokenPrefix, t.Role, t.ID) }

// String returns the token without its secret, for logs.
func (t Token) String() string { return t.head() + "…" }

func checksum(head string, rest []byte) []byte {
	h := crc32.NewIEEE()
	_, _ = h.Write([]byte(head)) // never fails
	_, _ = h.Write(rest)
	return h.Sum(nil)
}

var errToken = errors.New("the join token is incomplete or mistyped: copy the whole output of \"troupe token create\", one word that begins with troupe_")

// ParseToken reads a token's text. Its error never repeats the text.
func ParseToken(text string) (Token, error) {
	parts := strings.Split(strings.TrimSpace(text), "_")
	if len(parts) != 4 || parts[0] != tokenPrefix {
		return Token{}, errToken
	}
	role, err := ParseRole(parts[1])
	if err != nil {
		return Token{}, errToken
	}
	t := Token{Role: role, ID: parts[2]}
	id, err := tokenEncoding.DecodeString(t.ID)
	rest, restErr := tokenEncoding.DecodeString(parts[3])
	if err != nil || restErr != nil || len(id) != idSize || len(rest) < secretSize+sha256.Size+sumSize {
		return Token{}, errToken
	}
	copy(t.Secret[:], rest)
	copy(t.CA[:], rest[secretSize:])
	encodedServers := rest[secretSize+sha256.Size : len(rest)-sumSize]
	t = t.WithServers(parseServers(encodedServers)...)
	if t.Text() != strings.TrimSpace(text) { // verifies the checksum, and that the encoding is canonical
		return Token{}, errToken
	}
	return t, nil
}

// Proof returns the one-way hash that servers store instead of the token. It covers the role, the ID and the
// secret.
func (t Token) Proof(r Role) string {
	h := sha256.New()
	fmt.Fprintf(h, "%s %s ", r, t.ID)
	_, _ = h.Write(t.Secret[:]) // never fails
	return hex.EncodeToString(h.Sum(nil))
}

// Proves reports whether t matches a stored ID, role and proof.
func (t Token) Proves(id string, r Role, proof string) bool {
	return t.ID == id && t.Role == r && subtle.ConstantTimeCompare([]byte(t.Proof(r)), []byte(proof)) == 1
}
