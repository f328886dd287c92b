// Package pki has a cluster's certificate authority and its rotation, the certificates of
// nodes and users, the directory that holds a node's own, and the format of join tokens.
//
// A certificate only identifies its holder. Package rights decides from the Node objects
// whether a node is still a member.
package pki

import (
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/google/uuid"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/internal/advice"
)

// Certificate lifetimes.
const (
	MachineLife = 24 * time.Hour          // of a node's certificate
	Renewable   = 90 * 24 * time.Hour     // how long after expiry a removed node's certificate can still locate the servers
	UserLife    = 24 * time.Hour          // the default for a user's credential
	UserLifeMax = advice.MaxCredentialTTL // the limit for a user's credential
	Leeway      = 5 * time.Minute         // the tolerated clock skew; certificates are backdated by it

	caLife = 10 * 365 * 24 * time.Hour
)

// Kubernetes' user prefix and group for nodes, and its group with all permissions.
const (
	NodeUserPrefix = "system:node:"
	NodesGroup     = "system:nodes"
	MastersGroup   = "system:masters"
)

// MachineAnnotation holds a Node's machine ID. A node's certificate is accepted only while its Node has the
// same ID.
const MachineAnnotation = "troupe.sh/machine-id"

// Authentication errors. They are wrapped with details, so use errors.Is.
var (
	ErrNoCertificate = errors.New("no client certificate was presented")
	ErrForeign       = errors.New("the certificate is not signed by this cluster's CA")
	ErrExpired       = errors.New("the certificate has expired")
	ErrClock         = errors.New("the clocks differ")
	ErrRole          = errors.New("the certificate is for another identity")
)

// Identity is the subject of a certificate: a node if Machine is set, or a user if User is set.
type Identity struct {
	Cluster string // the ID of the issuing cluster

	Node    string // the name of the Node object
	Machine string // the [MachineID] of the node's key
	Server  bool   // it has the server role

	User   string
	Groups []string
}

// IsMachine reports whether the identity is a node.
func (i Identity) IsMachine() bool { return i.Machine != "" }

// String describes the identity for messages.
func (i Identity) String() string {
	switch {
	case i.IsMachine() && i.Server:
		return fmt.Sprintf("server %q", i.Node)
	case i.IsMachine():
		return fmt.Sprintf("node %q", i.Node)
	case i.User != "":
		return fmt.Sprintf("user %q", i.User)
	}
	return "an anonymous client"
}

// scheme is the scheme of the URI SAN in Troupe's certificates: troupe://CLUSTER for the CA, and
// troupe://CLUSTER/ROLE/NODE/ID for a node. A user's certificate has no URI: CN is the name and O the groups,
// as in Kubernetes.
const scheme = "troupe"

// Names reports whether a URI SAN would mark a certificate as a node's or a CA's.
func Names(u *url.URL) bool { return u.Scheme == scheme }

const (
	roleServer = "server"
	roleNode   = "node"
)

func (i Identity) uri() *url.URL {
	role := roleNode
	if i.Server {
		role = roleServer
	}
	return &url.URL{Scheme: scheme, Host: i.Cluster, Path: "/" + role + "/" + i.Node + "/" + i.Machine}
}

// validate checks the name and the IDs of a node's identity.
func (i Identity) validate() error {
	if why := CheckNodeName(i.Node); why != nil {
		return why
	}
	for _, id := range []string{i.Machine, i.Cluster} {
		if u, err := uuid.Parse(id); err != nil || u.String() != id {
			return fmt.Errorf("%q is not a UUID", id)
		}
	}
	return nil
}

// CheckNodeName returns an error if name is not a valid Node name.
func CheckNodeName(name string) error {
	if why := validation.IsDNS1123Subdomain(name); len(why) > 0 {
		return fmt.Errorf("node name %q: %s", name, strings.Join(why, "; "))
	}
	return nil
}

// identify returns the identity in a certificate whose signature has been verified.
func identify(c *x509.Certificate, cluster string) (Identity, error) {
	if len(c.URIs) == 0 {
		if c.Subject.CommonName == "" {
			return Identity{}, fmt.Errorf("%w: it has no common name", ErrForeign)
		}
		return Identity{Cluster: cluster, User: c.Subject.CommonName, Groups: c.Subject.Organization}, nil
	}
	var i Identity
	u := c.URIs[0]
	if parts := strings.Split(u.Path, "/"); len(parts) == 4 { // "/ROLE/NODE/ID"
		i = Identity{Cluster: u.Host, Node: parts[2], Machine: parts[3], Server: parts[1] == roleServer}
	}
	// Encoding i again detects an unknown role and any extra part of the URI.
	if len(c.URIs) > 1 || i.validate() != nil || i.Cluster != cluster || *i.uri() != *u {
		return Identity{}, fmt.Errorf("%w: it names %s", ErrForeign, u)
	}
	return i, nil
}

// MachineID derives a node's ID from its public key (DER, SubjectPublicKeyInfo), so that only the holder of
// the private key can claim the ID.
func MachineID(publicKey []byte) string {
	const custom = 8 // the UUID version for custom formats (RFC 9562, 5.8)
	return uuid.NewHash(sha256.New(), uuid.Nil, publicKey, custom).String()
}

// Hash identifies a CA by the SHA-256 of its public key (DER, SubjectPublicKeyInfo), like kubeadm's
// --discovery-token-ca-cert-hash.
func Hash(ca *x509.Certificate) [sha256.Size]byte {
	return sha256.Sum256(ca.RawSubjectPublicKeyInfo)
}
