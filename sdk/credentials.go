package sdk

import (
	"context"

	"github.com/troupe-sh/troupe/messages"
)

// Credentials lists the users' client certificates that the cluster has recorded and that
// have not expired. Like the other methods for credentials and the CA, it requires the group
// system:masters or a server's unix socket.
func (c *Client) Credentials(ctx context.Context) ([]*messages.CredentialState, error) {
	l, err := messages.NewClusterClient(c.conn).ListCredentials(ctx, &messages.ListCredentials{})
	return l.GetCredentials(), c.translateError(ctx, err)
}

// RevokeCredentials revokes the client certificates that m selects, closes their connections,
// and returns the recorded ones among them.
func (c *Client) RevokeCredentials(ctx context.Context, m *messages.RevokeCredentials) ([]*messages.CredentialState, error) {
	l, err := messages.NewClusterClient(c.conn).RevokeCredentials(ctx, m)
	return l.GetCredentials(), c.translateError(ctx, err)
}

// CAStatus returns the cluster's CAs and the progress of a rotation.
func (c *Client) CAStatus(ctx context.Context) (*messages.CAStatus, error) {
	s, err := messages.NewClusterClient(c.conn).GetCAStatus(ctx, &messages.GetCAStatus{})
	return s, c.translateError(ctx, err)
}

// RotateCA takes at most one step of a rotation of the CA and the service account key. Call it
// with Start set, then with an empty message until the status has no Next.
func (c *Client) RotateCA(ctx context.Context, m *messages.RotateCA) (*messages.CAStatus, error) {
	s, err := messages.NewClusterClient(c.conn).RotateCA(ctx, m)
	return s, c.translateError(ctx, err)
}

// FinishCARotation retires the previous CA if no node is pending. Call it until the status has
// no Previous.
func (c *Client) FinishCARotation(ctx context.Context, m *messages.FinishCARotation) (*messages.CAStatus, error) {
	s, err := messages.NewClusterClient(c.conn).FinishCARotation(ctx, m)
	return s, c.translateError(ctx, err)
}
