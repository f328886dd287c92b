package pki

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"time"
)

// Who says who is at the other end of a connection that [Store.Listener]
// accepted, by a certificate that is good at the time. It must be asked for
// every request: connections outlive certificates. With ErrExpired and ErrClock
// comes the identity, which then is good for nothing but a message.
func (s *Store) Who(c tls.ConnectionState) (Identity, error) {
	h := s.held.Load()
	if h == nil {
		return Identity{}, errNotJoined
	}
	return h.valid(c.PeerCertificates, x509.ExtKeyUsageClientAuth, s.now())
}

// WhoRenews is Who for a renewal: the certificate may have expired up to
// [Renewable] ago, or have been issued while a server's clock was ahead.
func (s *Store) WhoRenews(c tls.ConnectionState) (Identity, error) {
	i, err := s.Who(c)
	if err == nil || len(c.PeerCertificates) == 0 {
		return i, err
	}
	if i.Machine != "" && errors.Is(err, ErrClock) {
		return i, nil
	}
	end := c.PeerCertificates[0].NotAfter
	if now := s.now(); i.Machine != "" && now.After(end) {
		if now.Sub(end) <= Renewable {
			return i, nil
		}
		return i, fmt.Errorf("%w; a certificate can be renewed for only %d days after it expires: join the node again with a new token", err, int(Renewable.Hours()/24))
	}
	return i, err
}

// Listener is for what clients and machines connect to. Who shows no
// certificate is let in, and so is one that has expired: what either may do
// [Store.Who] decides, request by request. One of another cluster is refused.
func (s *Store) Listener(protocols ...string) *tls.Config {
	c := base()
	c.NextProtos = protocols
	c.GetCertificate = s.servingCertificate
	c.ClientAuth = tls.RequestClientCert
	c.SessionTicketsDisabled = true // what was believed once is not believed again
	c.VerifyConnection = func(state tls.ConnectionState) error {
		if len(state.PeerCertificates) == 0 {
			return nil
		}
		h := s.held.Load()
		if h == nil {
			return errNotJoined
		}
		_, err := h.signed(state.PeerCertificates, x509.ExtKeyUsageClientAuth)
		return err
	}
	return c
}

// MachineListener lets nobody in but machines with a good certificate that
// known, if there is one, does not refuse.
func (s *Store) MachineListener(known func(Identity) error, protocols ...string) *tls.Config {
	c := s.Listener(protocols...)
	c.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return s.certificate() }
	c.ClientAuth = tls.RequireAnyClientCert
	c.VerifyConnection = func(state tls.ConnectionState) error {
		i, err := s.Who(state)
		switch {
		case err != nil:
			return err
		case !i.IsMachine():
			return fmt.Errorf("%w: the client is %s, expected a node", ErrRole, i)
		case known != nil:
			return known(i)
		}
		return nil
	}
	return c
}

// Refuse has this machine connect to nobody any more for whom f gives an error,
// but for [Store.ToPeer].
func (s *Store) Refuse(f func(Identity) error) { s.refused.Store(&f) }

func (s *Store) refuse(i Identity) error {
	if f := s.refused.Load(); f != nil {
		return (*f)(i)
	}
	return nil
}

// ToServer is for connections to any of the cluster's servers. The machine
// shows its own certificate.
func (s *Store) ToServer(protocols ...string) *tls.Config {
	return s.dial(func(i Identity) error { return cmp.Or(aServer(i), s.refuse(i)) }, protocols)
}

// ToPeer is ToServer also for one that is refused: who belongs to the journal
// the journal decides.
func (s *Store) ToPeer(protocols ...string) *tls.Config { return s.dial(aServer, protocols) }

func aServer(i Identity) error {
	if !i.Server {
		return fmt.Errorf("%w: reached %s, expected a server", ErrRole, i)
	}
	return nil
}

// ToMachine is for connections to the machine with that id, whatever address
// it is found at.
func (s *Store) ToMachine(id string, protocols ...string) *tls.Config {
	return s.dial(func(i Identity) error {
		if i.Machine != id {
			return fmt.Errorf("%w: reached %s (%s), expected the node with ID %s", ErrRole, i, i.Machine, id)
		}
		return s.refuse(i)
	}, protocols)
}

func (s *Store) dial(wanted func(Identity) error, protocols []string) *tls.Config {
	c := base()
	c.NextProtos = protocols
	c.ServerName = ServerName // without a name a server presents its certificate for pods
	if ca := s.CA(); ca != nil {
		c.ServerName = ServerNameOf(ca)
	}
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return s.certificate() }
	c.InsecureSkipVerify = true // names mean nothing here; VerifyConnection decides
	c.VerifyConnection = func(state tls.ConnectionState) error {
		h := s.held.Load()
		if h == nil {
			return errNotJoined
		}
		i, err := h.valid(state.PeerCertificates, x509.ExtKeyUsageServerAuth, s.now())
		if err != nil {
			return err
		}
		return wanted(i)
	}
	return c
}

// ToNode is [Store.ToMachine] for who knows the machine's Node name alone, from
// somewhere that it can believe.
func (s *Store) ToNode(name string, protocols ...string) *tls.Config {
	return s.dial(func(i Identity) error {
		if i.Node != name {
			return fmt.Errorf("%w: reached %s, expected node %q", ErrRole, i, name)
		}
		return s.refuse(i)
	}, protocols)
}

// Due is when a certificate of a machine is to be renewed: after two thirds of
// its life.
func Due(c *x509.Certificate) time.Time {
	begin := c.NotBefore.Add(Leeway)
	return begin.Add(c.NotAfter.Sub(begin) * 2 / 3)
}
