package inspect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// This file finds actors in the cluster. A worker node's socket is authorized only for an outline of other nodes'
// actors, in which each actor's kind replaces its path.

const workerAdvice = "run the command on a server, or pass --kubeconfig"

// otherNodesActors lists the matching actors of all nodes but the one of local, which are the connected node's. outlined
// reports that the result is an outline.
func otherNodesActors(ctx context.Context, c *sdk.Client, warn io.Writer, q *messages.ListActors, local []*messages.Actor) (found []*messages.Actor, outlined bool, err error) {
	nodes, err := listNodeNames(ctx, c)
	if errors.Is(err, sdk.ErrForbidden) {
		if nodes = nodesOfWorker(ctx, c); len(nodes) > 0 {
			outlined, err = true, nil
		}
	}
	if err != nil {
		return nil, false, err
	}
	if len(local) > 0 {
		nodes = slices.DeleteFunc(nodes, func(node string) bool { return node == local[0].Node })
	}
	found, err = fromNodes(ctx, c, warn, "its actors", nodes, func(ctx context.Context, c *sdk.Client, _ string) ([]*messages.Actor, error) {
		if outlined {
			ctx = metadata.AppendToOutgoingContext(ctx, actorview.OutlineKey, actorview.OutlineActors)
		}
		return c.FindActors(ctx, q)
	})
	return found, outlined, err
}

// nodesOfWorker returns the nodes that the connected worker knows, or nil if it does not report them.
func nodesOfWorker(ctx context.Context, c *sdk.Client) (nodes []string) {
	entries, _ := c.Actors(metadata.AppendToOutgoingContext(ctx, actorview.OutlineKey, actorview.OutlineNodes))
	for _, entry := range entries {
		if entry.Path == "" { // an older agent lists its actors instead
			nodes = append(nodes, entry.Node)
		}
	}
	return nodes
}

// clusterActors lists the matching actors for a summary. It needs only the connected node to respond.
func clusterActors(ctx context.Context, c *sdk.Client, warn io.Writer, q *messages.ListActors) ([]*messages.Actor, error) {
	local, err := c.FindActors(ctx, q)
	if err != nil {
		return nil, err
	}
	others, outlined, err := otherNodesActors(ctx, c, warn, q, local)
	if err != nil {
		fmt.Fprintln(warn, "Warning: cannot list the other nodes:", err)
	}
	if outlined {
		fmt.Fprintf(warn, "A worker node cannot see the object names and failures of other nodes' actors. To see them, %s.\n", workerAdvice)
	}
	return append(local, others...), ctx.Err()
}

// withActor resolves name, given as [NODE:]PATH-SUFFIX, and calls f with the actor and a client for its node.
func withActor(ctx context.Context, a *connection.Agent, warn io.Writer, name string, f func(*sdk.Client, *messages.Actor) error) error {
	c, err := a.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	found, err := findActor(ctx, c, warn, a.Node, name)
	if err != nil {
		return err
	}
	return f(c.On(found.Node), found)
}

// findActor returns the actor that name selects on node. Unless name or node specifies a node, it prefers the connected
// node, and then searches the others.
func findActor(ctx context.Context, c *sdk.Client, warn io.Writer, node, name string) (*messages.Actor, error) {
	if named, path, ok := strings.Cut(name, ":"); ok {
		if node != "" && node != named {
			warnIgnored(warn, "--node", "because the actor's name starts with a node")
		}
		node, name = named, path
	}
	first, err := c.On(node).Actors(ctx)
	if err != nil {
		return nil, err
	}
	found := actorsNamed(first, name)
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return nil, ambiguousActor(name, found, actorsOptions{})
	case node != "":
		return nil, fmt.Errorf("actor %q not found on node %s; run \"troupe actors -A\" to list the actors", name, node)
	}
	others, outlined, err := otherNodesActors(ctx, c, warn, &messages.ListActors{Match: name}, first)
	if err != nil {
		return nil, fmt.Errorf("actor %q not found on this node, and the other nodes cannot be listed: %w", name, err)
	}
	switch found = actorsNamed(others, name); {
	case len(found) == 0 && outlined:
		return nil, fmt.Errorf("actor %q not found on this worker node; to search the other nodes, %s", name, workerAdvice)
	case len(found) == 0:
		return nil, fmt.Errorf("actor %q not found; run \"troupe actors -A\" to list the actors; those of the control plane run only while \"troupe members\" shows a leader", name)
	case len(found) > 1:
		return nil, ambiguousActor(name, found, actorsOptions{allNodes: true})
	case outlined:
		return nil, fmt.Errorf("actor %s runs on node %s, and a worker node can manage only its own actors: %s", found[0].Path, found[0].Node, workerAdvice)
	}
	fmt.Fprintf(warn, "Using %s on node %s.\n", found[0].Path, found[0].Node)
	return found[0], nil
}

// actorsNamed returns the actors whose path is name or, if there are none, ends with it.
func actorsNamed(actors []*messages.Actor, name string) (found []*messages.Actor) {
	var exact []*messages.Actor
	for _, a := range actors {
		if a.Path == name {
			exact = append(exact, a)
		} else if strings.HasSuffix(a.Path, "/"+name) {
			found = append(found, a)
		}
	}
	if len(exact) > 0 {
		return exact
	}
	return found
}

func ambiguousActor(name string, found []*messages.Actor, opts actorsOptions) error {
	const maxShown = 10
	var paths []string
	for _, a := range found {
		paths = append(paths, pathOf(opts, a))
	}
	slices.Sort(paths)
	list := strings.Join(paths[:min(len(paths), maxShown)], ", ")
	if len(paths) > maxShown {
		list += fmt.Sprintf(" and %d more", len(paths)-maxShown)
	}
	return fmt.Errorf("actor %q is ambiguous: it matches %s; specify one of them", name, list)
}
