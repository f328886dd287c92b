// Package rootcause summarizes a result of "troupe why" in one line, for the CLI and the dashboard.
package rootcause

import (
	"slices"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/messages"
)

// Hidden is the code of a cause that the user is not authorized to read.
var Hidden = catalog.Hidden

// Chain returns the reasons from r to its root cause. It follows the first cause at each level, as long as that is at
// least as severe as its parent and is not hidden.
func Chain(r *messages.Reason) []*messages.Reason {
	chain := []*messages.Reason{r}
	for len(r.Causes) > 0 && explains(r.Causes[0], r) {
		r = r.Causes[0]
		chain = append(chain, r)
	}
	return chain
}

// Of returns the root cause of r.
func Of(r *messages.Reason) *messages.Reason {
	chain := Chain(r)
	return chain[len(chain)-1]
}

// Object returns the reason of the object that has the root cause of r, such as a container's pod, or else r.
func Object(r *messages.Reason) *messages.Reason {
	for _, link := range slices.Backward(Chain(r)) {
		if link.Resource != "" {
			return link
		}
	}
	return r
}

// explains reports whether cause is a better summary of the problem than its parent.
func explains(cause, parent *messages.Reason) bool {
	describesNode := parent.Resource == "persistentvolumeclaims" || parent.Resource == "pods" && parent.Code != catalog.NotReady
	if describesNode && cause.Resource == "nodes" {
		return false // the parent's text names the node, and also how to recover
	}
	// For both Severity and State, a higher value is worse. The parent can inherit its state from a less severe
	// cause, such as a probe that fails while a crashed container starts again.
	inheritsState := slices.ContainsFunc(parent.Causes, func(c *messages.Reason) bool { return c.State >= parent.State })
	return cause.Code != Hidden && cause.Severity >= parent.Severity && inheritsState
}
