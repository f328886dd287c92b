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
)

// How long things are good for.
const (
	MachineLife = 24 * time.Hour       // of a machine's certificate
	Renewable   = 90 * 24 * time.Hour  // past its end, for the holder of its key
	UserLife    = 24 * time.Hour       // of a user's credential, unless asked otherwise
	UserLifeMax = 365 * 24 * time.Hour // at most
	Leeway      = 5 * time.Minute      // by which clocks may be apart: certificates begin that much earlier

	caLife = 10 * 365 * 24 * time.Hour
)

// The names that Kubernetes has for machines among users, and the group that
// may do everything.
const (
	NodeUserPrefix = "system:node:"
	NodesGroup     = "system:nodes"
	MastersGroup   = "system:masters"
)

// MachineAnnotation of a Node object is the id of the machine that it stands
// for. A machine's certificate is worth something while its Node has its id.
const MachineAnnotation = "troupe.sh/machine-id"

// Why somebody is not believed; test with errors.Is. The messages around them
// say what and when.
var (
	ErrNoCertificate = errors.New("no client certificate was presented")
	ErrForeign       = errors.New("the certificate is not signed by this cluster's CA")
	ErrExpired       = errors.New("the certificate has expired")
	ErrClock         = errors.New("the clocks differ")
	ErrRole          = errors.New("the certificate is for another identity")
)

// Identity is who a certificate says that its holder is: a machine, which has a
// Machine, or a user, who has a User.
type Identity struct {
	Cluster string // the id of the cluster whose CA says so

	Node    string // the name of the machine's Node object
	Machine string // its id: [MachineID] of its key
	Server  bool   // it has the server role

	User   string
	Groups []string
}

// IsMachine tells whether it is a machine's.
func (i Identity) IsMachine() bool { return i.Machine != "" }

// String names the identity as people know it.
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

// scheme is that of the URI in a certificate that says what no other field can:
// in the CA's, troupe://CLUSTER; in a machine's, troupe://CLUSTER/ROLE/NODE/ID.
// A user's has none: CN is the name and O are the groups, as in Kubernetes.
const scheme = "troupe"

// Names tells whether a URI in a certificate would say that it is a machine's, or a CA's.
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

// check says what is wrong with the identity of a machine.
func (i Identity) check() error {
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

// CheckNodeName says what is wrong with the name of a Node object; nil if nothing.
func CheckNodeName(name string) error {
	if why := validation.IsDNS1123Subdomain(name); len(why) > 0 {
		return fmt.Errorf("node name %q: %s", name, strings.Join(why, "; "))
	}
	return nil
}

// identify reads a certificate that the cluster's CA is known to have signed.
func identify(c *x509.Certificate, cluster string) (Identity, error) {
	if len(c.URIs) == 0 {
		if c.Subject.CommonName == "" {
			return Identity{}, fmt.Errorf("%w: it has no common name", ErrForeign)
		}
		return Identity{Cluster: cluster, User: c.Subject.CommonName, Groups: c.Subject.Organization}, nil
	}
	var i Identity
	u := c.URIs[0]
	if parts := strings.Split(u.Path, "/"); len(parts) == 4 {
		i = Identity{Cluster: u.Host, Node: parts[2], Machine: parts[3], Server: parts[1] == roleServer}
	}
	if len(c.URIs) > 1 || i.check() != nil || i.Cluster != cluster || *i.uri() != *u {
		return Identity{}, fmt.Errorf("%w: it names %s", ErrForeign, u)
	}
	return i, nil
}

// MachineID is the id of the machine that holds a key, made of the public key
// (DER, SubjectPublicKeyInfo): who asks under that id must prove to have the key.
func MachineID(publicKey []byte) string {
	const custom = 8 // the version of UUIDs made in ways of their own (RFC 9562, 5.8)
	return uuid.NewHash(sha256.New(), uuid.Nil, publicKey, custom).String()
}

// Hash is what a cluster's CA is known by: SHA-256 of its public key (DER,
// SubjectPublicKeyInfo), as kubeadm's --discovery-token-ca-cert-hash is.
func Hash(ca *x509.Certificate) [sha256.Size]byte {
	return sha256.Sum256(ca.RawSubjectPublicKeyInfo)
}
