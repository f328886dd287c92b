package netproxy

import (
	"context"
	"net/netip"

	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// Filter manages the kernel's NetworkPolicy rules of one IP family, which package policyset computes.
type Filter interface {
	// Change replaces the previous rules atomically; after an error, nothing has changed. If previous is nil,
	// any existing rules are replaced. If desired is nil, they are removed.
	Change(ctx context.Context, previous, desired *policyset.Rules) error
	// Watch calls changed at least once when another program has changed the rules, or may have.
	Watch(changed func()) (stop func(), err error)
}

// LinkFilter inspects and filters the pod interfaces that CNI plugins create.
type LinkFilter interface {
	// Inspect finds the host's interface to a pod sandbox, which has the IPv4 and IPv6 addresses addrs. An error explains why a
	// [Filter] would miss the pod's traffic. It is [io/fs.ErrNotExist] if the pod's network has been removed.
	// A link that was found is returned even with an error.
	Inspect(ctx context.Context, sandbox string, addrs [2]netip.Addr) (policyset.Link, error)
	// Bind replaces the rules that tie each pod's interface to the pod's addresses. Without links, it removes the rules.
	Bind(ctx context.Context, links []policyset.Link) error
	// Watch is like [Filter.Watch].
	Watch(changed func()) (stop func(), err error)
}

// SourceExemptions lets pods on the built-in network send from addresses that are not theirs.
type SourceExemptions interface {
	// Exempt exempts exactly these sandboxes from the source check.
	Exempt(ctx context.Context, sandboxes []string) error
}
