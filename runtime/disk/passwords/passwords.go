// Package passwords keeps a backup location's key on the servers. The leader sends a node only the password of the
// one Kopia repository that it works on. If that repository still has the location's key as its password, the leader
// converts it and repeats the call.
package passwords

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// Access is what a call does with a repository.
type Access int

// The kinds of access.
const (
	Read Access = iota
	Write
)

// Leader makes the leader's calls that carry a password.
type Leader struct {
	Node         string
	Repositories persistent.Repositories
	// Disks calls f with a client for a node's disk service.
	Disks func(node string, f func(messages.DisksClient) error) error
	// IsUpgraded reports whether every node's release knows derived passwords. For a [Write], it also bars older ones.
	IsUpgraded func(context.Context, Access) (bool, error)
}

// Call calls f with r, which must come from [persistent.RepositoryOf].
func Call[Response any](ctx context.Context, l Leader, r *messages.Repository, a Access, f func(*messages.Repository) (*Response, error)) (*Response, error) {
	if !persistent.HasOwnPassword(r.GetPath()) { // only servers are sent the others
		return f(r)
	}
	secret := l.Repositories(r.GetRoot().GetName())
	if secret == nil {
		return nil, persistent.NoRepository(r.GetRoot().GetName())
	}
	isUpgraded, err := l.IsUpgraded(ctx, a)
	if err != nil {
		return nil, err
	}
	r = proto.CloneOf(r)
	if !isUpgraded { // a node that is rolled back must open what is written now
		r.Key = persistent.KeyOf(secret)
		return f(r)
	}
	if response, err := f(r); !isWrongKey(err) {
		return response, err
	}
	own, _, err := persistent.RepositoryOf(secret, r.Path) // r can have another node's ticket
	if err != nil {
		return nil, err
	}
	own.Key = persistent.KeyOf(secret)
	if err := l.Disks(l.Node, func(c messages.DisksClient) error {
		// A reader gets the converted format blob instead, because its repository can be read-only.
		converted, err := c.ConvertRepository(ctx, &messages.ConvertRepository{Repository: own, ReadOnly: a == Read})
		r.Format = converted.GetFormat()
		return err
	}); err != nil {
		failure := status.Convert(err)
		return nil, status.Error(failure.Code(), fmt.Sprintf("give the backups of %s their own password on node %s: %s", r.Path, l.Node, failure.Message()))
	}
	return f(r)
}

func isWrongKey(err error) bool {
	return slices.ContainsFunc(status.Convert(err).Details(), func(detail any) bool {
		_, is := detail.(*messages.WrongRepositoryKey)
		return is
	})
}

// Clients is l.Disks with clients that use [Call].
func (l Leader) Clients(node string, f func(messages.DisksClient) error) error {
	return l.Disks(node, func(c messages.DisksClient) error { return f(client{c, l}) })
}

type client struct {
	messages.DisksClient
	leader Leader
}

// BackUpDisk implements [messages.DisksClient].
func (c client) BackUpDisk(ctx context.Context, m *messages.BackUpDisk, options ...grpc.CallOption) (*messages.Transfer, error) {
	m = proto.CloneOf(m)
	return Call(ctx, c.leader, m.To, Write, func(r *messages.Repository) (*messages.Transfer, error) {
		m.To = r
		return c.DisksClient.BackUpDisk(ctx, m, options...)
	})
}

// RestoreDisk implements [messages.DisksClient].
func (c client) RestoreDisk(ctx context.Context, m *messages.RestoreDisk, options ...grpc.CallOption) (*messages.Transfer, error) {
	m = proto.CloneOf(m)
	return Call(ctx, c.leader, m.From, Read, func(r *messages.Repository) (*messages.Transfer, error) {
		m.From = r
		return c.DisksClient.RestoreDisk(ctx, m, options...)
	})
}

// ListBackups implements [messages.DisksClient].
func (c client) ListBackups(ctx context.Context, r *messages.Repository, options ...grpc.CallOption) (*messages.BackupList, error) {
	return Call(ctx, c.leader, r, Read, func(r *messages.Repository) (*messages.BackupList, error) {
		return c.DisksClient.ListBackups(ctx, r, options...)
	})
}
