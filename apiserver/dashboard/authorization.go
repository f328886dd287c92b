package dashboard

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	whyview "github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// forUser returns the Page that renders one request. Its Hub and Calls have the permissions of the
// request's user, so the code of a page needs no authorization of its own.
func (p *Page) forUser(ctx context.Context) (*Page, error) {
	scoped := *p
	scoped.Hub = p.newReplica(rights.Unrestricted())
	denied := p.Allowed(ctx)
	if denied == nil { // a cluster administrator sees everything
		return &scoped, nil
	}
	if p.Viewer == nil {
		return nil, denied
	}
	v := p.Viewer(ctx)
	if !rights.HasRoles(v.User()) { // a node, or the anonymous user
		return nil, denied
	}
	if err := v.RequireSome("pods"); err != nil {
		return nil, errors.New(status.Convert(err).Message())
	}
	scoped.Hub = p.newReplica(v)
	scoped.Calls = callsAs{p.Calls, v.User()}
	return &scoped, nil
}

// forbidden is the error of a page of which the user can see nothing.
type forbidden struct{ error }

// authorizePage returns a [forbidden] error for a page that would otherwise look empty or missing.
func (p *Page) authorizePage(r *http.Request, name string) error {
	err := p.authorizeList(name)
	// The parameter "of" names the object that the page is about.
	if key, named := p.parseKey(r.URL.Query().Get("of")); named && err == nil {
		err = p.Hub.viewer.Require(key)
	}
	if err != nil {
		return forbidden{errors.New(status.Convert(err).Message())}
	}
	return nil
}

// authorizeList returns an error if page is a list that the user cannot open.
func (p *Page) authorizeList(page string) error {
	switch v := p.Hub.viewer; {
	case v.Unrestricted():
	case page == "actors", page == imagesPage:
		return v.Deny("list " + page + ", which requires the ClusterRole cluster-admin")
	case page == backupsPage:
		return v.RequireSome(api.Claims)
	case page == certificatesPage && !v.CanListSome(gatewayapi.Gateways):
		return v.RequireSome(ingressResource)
	case p.Hub.KindFor(page) != nil:
		return v.RequireSome(page)
	}
	return nil
}

// restricted reports whether the user is not a cluster administrator.
func (p *Page) restricted() bool { return !p.Hub.viewer.Unrestricted() }

// nodeToQuery returns a Node regardless of the user's permissions, or nil. Use it only to decide
// which agents to query, and never render it.
func (p *Page) nodeToQuery(name string) *corev1.Node {
	return journal.GetOrSkip[*corev1.Node](p.Hub.state, "", name)
}

// nodesToQuery is [Page.nodeToQuery] for all nodes.
func (p *Page) nodesToQuery() []*corev1.Node {
	return journal.ListOrSkip[*corev1.Node](p.Hub.state, "")
}

// replica is the part of a [journal.State] that one user can read.
type replica struct {
	state  *journal.State
	viewer *rights.Viewer
	view   whyview.View // for the graph's edges between stored objects; it cannot query nodes
}

func (p *Page) newReplica(viewer *rights.Viewer) replica {
	state := p.Config.Hub.Snapshot()
	return replica{state, viewer, whyview.New(whyview.Request{Cache: whyview.NewCache()}, state, nil, viewer)}
}

// Snapshot returns r, which does not change.
func (r replica) Snapshot() replica { return r }

// Kinds is [journal.State.Kinds]. Discovery shows them to every user.
func (r replica) Kinds() []*api.Kind { return r.state.Kinds() }

// KindFor is [journal.State.KindFor].
func (r replica) KindFor(resource string) *api.Kind { return r.state.KindFor(resource) }

// KindNamed is [journal.State.KindNamed].
func (r replica) KindNamed(gk schema.GroupKind) *api.Kind { return r.state.KindNamed(gk) }

// Get reports an object that the user cannot read as missing.
func (r replica) Get(key api.Key) (*journal.Record, bool) {
	if !r.viewer.CanRead(key) {
		return nil, false
	}
	return r.state.Get(key)
}

// List omits the namespaces in which the user cannot list the resource.
func (r replica) List(resource, namespace string) []*journal.Record {
	return r.listable(resource, r.state.List(resource, namespace))
}

// Index omits the same as List.
func (r replica) Index(term, resource string) []*journal.Record {
	return r.listable(resource, r.state.Index(term, resource))
}

// Count is the length of List.
func (r replica) Count(resource, namespace string) int {
	if namespace == "" && r.viewer.CanList(resource, "") {
		return r.state.Count(resource)
	}
	return len(r.List(resource, namespace))
}

// eventMessage omits a log line that the user cannot read.
func (r replica) eventMessage(e *corev1.Event) string {
	return reasons.EventMessage(r.viewer, e)
}

func (r replica) listable(resource string, records []*journal.Record) []*journal.Record {
	if r.viewer.CanList(resource, "") {
		return records
	}
	return slices.DeleteFunc(records, func(record *journal.Record) bool { return !r.viewer.CanList(resource, record.Key.Namespace) })
}

// callsAs makes gRPC calls as a user, by impersonation.
type callsAs struct {
	conn grpc.ClientConnInterface
	user user.Info
}

// unimpersonated lists the methods that only administrators can call, but that pages call only
// about objects that they read from the user's replica.
var unimpersonated = []string{messages.Usages_GetUsagePast_FullMethodName, messages.Usages_ListConnections_FullMethodName}

// Invoke implements [grpc.ClientConnInterface].
func (c callsAs) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	if !slices.Contains(unimpersonated, method) {
		ctx = c.impersonate(ctx)
	}
	return c.conn.Invoke(ctx, method, request, response, options...)
}

// NewStream implements [grpc.ClientConnInterface].
func (c callsAs) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	return c.conn.NewStream(c.impersonate(ctx), desc, method, options...)
}

func (c callsAs) impersonate(ctx context.Context) context.Context {
	pairs := []string{"impersonate-user", c.user.GetName()}
	for _, group := range c.user.GetGroups() {
		pairs = append(pairs, "impersonate-group", group)
	}
	return metadata.AppendToOutgoingContext(ctx, pairs...)
}
