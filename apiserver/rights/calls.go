package rights

import (
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/troupe-sh/troupe/internal/usage"
)

const (
	// MaxCalls is how many why, history, trace and volume calls a restricted user can have in progress.
	// Such a call can scan the whole history or replica, and may continue after the client has cancelled it.
	MaxCalls       = 8
	maxTenantCalls = 2 * MaxCalls
)

// callCounts counts the calls in progress.
type callCounts struct{ byUser, byTenant usage.Ledger[string, int] }

// TenantOf names the party against which a user's requests count. It is the user, except that the service accounts
// of a namespace count together, because a team can create any number of them.
func TenantOf(who user.Info) string {
	if namespace, _, err := serviceaccount.SplitUsername(nameOf(who)); err == nil {
		return fmt.Sprintf("the service accounts of namespace %q", namespace)
	}
	return fmt.Sprintf("user %q", nameOf(who))
}

// Tenant returns [TenantOf] the viewer's user.
func (v *Viewer) Tenant() string { return TenantOf(v.user) }

// BeginCall counts a call against its user and tenant until end is called, or returns a gRPC error.
func (v *Viewer) BeginCall() (end func(), err error) {
	const inProgress = "why, history, trace or volume requests in progress: try again when one has finished"
	c := v.calls
	if c == nil { // administrators have no limit
		return func() {}, nil
	}
	name, tenant := nameOf(v.user), v.Tenant()
	if !c.byUser.TryAcquire(name, 1, usage.Limit[int]{PerOwner: MaxCalls}) {
		return nil, status.Errorf(codes.ResourceExhausted, "user %q has %d %s", name, MaxCalls, inProgress)
	}
	if !c.byTenant.TryAcquire(tenant, 1, usage.Limit[int]{PerOwner: maxTenantCalls}) {
		c.byUser.Release(name, 1)
		return nil, status.Errorf(codes.ResourceExhausted, "%s have %d %s", tenant, maxTenantCalls, inProgress)
	}
	return func() {
		c.byTenant.Release(tenant, 1)
		c.byUser.Release(name, 1)
	}, nil
}
