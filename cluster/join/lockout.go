package join

import (
	"context"
	"crypto/tls"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

// lockoutCheckTimeout bounds the delay of a start while no server responds.
const lockoutCheckTimeout = 4 * time.Second

// LockedOut reports whether a worker node needs token to return to its cluster, because its Node was deleted or
// it has missed a CA rotation. It asks a server of the token, and is false if none responds. It changes no file.
func LockedOut(ctx context.Context, store *pki.Store, token pki.Token) bool {
	isWorker := store.Joined() && !store.Identity().Server
	if !isWorker || token.Role != pki.RoleNode || len(token.Servers()) == 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, lockoutCheckTimeout)
	defer cancel()
	server := nearestFirst(ctx, token.Servers())[0]
	err := Renewer{Store: store}.onServer(ctx, server, func(ctx context.Context, client messages.ClusterClient) error {
		_, err := client.Renew(ctx, &messages.Renew{})
		return err
	})
	if err == nil {
		return false
	}
	if status.Code(err) == codes.PermissionDenied {
		return true
	}
	return hasNewCA(ctx, store, token, server)
}

// hasNewCA reports whether the token's CA belongs to the node's cluster, but has not issued the node's certificate.
func hasNewCA(ctx context.Context, store *pki.Store, token pki.Token, server string) bool {
	config := pki.Joining(token.CA, time.Now)
	config.NextProtos = []string{"h2"}
	dialer := tls.Dialer{Config: config}
	conn, err := dialer.DialContext(ctx, "tcp", server)
	if err != nil {
		return false
	}
	defer conn.Close()
	for _, ca := range conn.(*tls.Conn).ConnectionState().PeerCertificates {
		if pki.Hash(ca) == token.CA { // the handshake has verified that this CA has a cluster's URI
			sameCluster := ca.URIs[0].Host == store.Identity().Cluster
			return sameCluster && store.Certificate().CheckSignatureFrom(ca) != nil
		}
	}
	return false
}
