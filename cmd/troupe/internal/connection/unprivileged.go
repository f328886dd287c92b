package connection

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"k8s.io/client-go/rest"
)

// This file selects the target of a user who cannot open the agent's socket. Such a user cannot read the node's CA
// either, so the certificate on the node's API port shows which cluster the node belongs to.

const (
	probeTimeout = 2 * time.Second
	// nodeServerName mirrors pki.MachineName. A worker node forwards a connection with any other name to a server.
	nodeServerName = "troupe-machine"
)

// localNode is what every user of a host can find out about its node.
type localNode struct {
	name string
	ips  []string
	port string // the default; the node may use another
}

// isDenied reports whether the user lacks the permission to connect to socket.
func isDenied(socket string) bool {
	f, err := os.OpenFile(socket, os.O_WRONLY, 0) // with the permission, a socket causes another error
	if err == nil {
		f.Close()
	}
	return CanRunAgent && errors.Is(err, os.ErrPermission)
}

// targetWithoutSocket returns the user's kubeconfig if it is for the cluster of node. Otherwise it returns the socket,
// so that a command for this node never reaches another cluster.
func (a *Agent) targetWithoutSocket(node localNode) target {
	t, err := a.remoteTarget("")
	if err != nil {
		return target{hint: "your kubeconfig cannot be used instead: " + err.Error()}
	}
	if !node.belongsTo(t.remote) {
		return target{hint: fmt.Sprintf("this node is stopped or is not in the cluster of your kubeconfig's context %q: pass --context to use that cluster", t.remote.context.name)}
	}
	t.implicit, t.denied = true, true
	if i := slices.IndexFunc(t.remote.servers, node.hasAddress); i >= 0 {
		t.remote.current.Store(int32(i)) // the same agent as behind the socket
	} else if a.scope == NodeScope && a.Node == "" {
		t.warning = fmt.Sprintf("only root can use the agent on this host, so the command goes to %s, which can be another node", t.remote.name())
	}
	return t
}

func (n localNode) hasAddress(hostPort string) bool {
	host, _, _ := net.SplitHostPort(hostPort)
	return slices.Contains(n.ips, host)
}

// belongsTo reports whether an address of this host presents a certificate that the CA of r has issued to n.
func (n localNode) belongsTo(r *remote) bool {
	config, err := r.tlsConfig(rest.AnonymousClientConfig(r.context.config))
	if err != nil {
		return false
	}
	config.ServerName = nodeServerName
	config.InsecureSkipVerify = true // a worker's certificate has no host names
	config.VerifyConnection = func(state tls.ConnectionState) error { return n.verify(state.PeerCertificates[0], config.RootCAs) }
	ports := []string{n.port}
	for _, server := range r.servers {
		if _, port, _ := net.SplitHostPort(server); !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	verified := make(chan bool, len(n.ips)*len(ports))
	for _, ip := range n.ips {
		for _, port := range ports {
			go func() {
				conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", net.JoinHostPort(ip, port))
				if err == nil {
					conn.Close()
				}
				verified <- err == nil
			}()
		}
	}
	for range cap(verified) {
		if <-verified {
			return true
		}
	}
	return false
}

// verify also checks the node's name, because a local port can be a tunnel to another cluster.
func (n localNode) verify(certificate *x509.Certificate, cas *x509.CertPool) error {
	if certificate.Subject.CommonName != "system:node:"+n.name {
		return errors.New("the certificate is for another node")
	}
	_, err := certificate.Verify(x509.VerifyOptions{Roots: cas})
	return err
}
