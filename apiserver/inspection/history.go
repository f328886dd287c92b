package inspection

import (
	"context"
	"slices"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/past"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/messages"
)

// History authorizes ListChanges of the HistoryServer that it wraps.
type History struct {
	messages.HistoryServer
	Viewer func(context.Context) *rights.Viewer // returns the read permissions of the request's user
}

// ListChanges implements [messages.HistoryServer]. A request for all kinds returns the changes that the user can read.
func (h History) ListChanges(ctx context.Context, m *messages.ListChanges) (*messages.ChangeList, error) {
	viewer := h.Viewer(ctx)
	if viewer.Unrestricted() {
		return h.HistoryServer.ListChanges(ctx, m)
	}
	endCall, err := viewer.BeginCall()
	if err != nil {
		return nil, err
	}
	defer endCall()
	// Without a resource in the request, the permission to read pods is required.
	switch key := keyOf(m.GetKey()); {
	case key.Resource != "":
		err = viewer.Require(key)
	case key.Namespace != "":
		err = viewer.Require(api.Key{Resource: "pods", Namespace: key.Namespace})
	default:
		err = viewer.RequireSome("pods")
	}
	if err != nil {
		return nil, err
	}
	list, err := h.HistoryServer.ListChanges(past.WithFilter(ctx, viewer.CanReadPast), m)
	if err != nil {
		return nil, err
	}
	// Hide the responding server's name, and filter again: a page from another server is not filtered yet.
	list.Node = ""
	list.Changes = slices.DeleteFunc(list.Changes, func(c *messages.PastChange) bool { return !viewer.CanReadPast(keyOf(c.Key), c.Time.AsTime()) })
	for _, c := range list.Changes {
		if a := c.Author; a != nil {
			actor, _ := viewer.ActorPath(a.Actor, c.Time.AsTime()) // redacts the names that the user cannot read
			c.Author = &messages.Author{User: viewer.UserName(a.User), Client: a.Client, Actor: actor, Node: a.Node, Trace: a.Trace}
		}
	}
	return list, nil
}

func keyOf(m *messages.ObjectKey) api.Key {
	return api.Key{Resource: m.GetResource(), Namespace: m.GetNamespace(), Name: m.GetName()}
}
