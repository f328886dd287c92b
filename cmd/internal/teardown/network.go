package teardown

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"

	"github.com/troupe-sh/troupe/netproxy/firewall"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/route"
	"github.com/troupe-sh/troupe/netproxy/wireguard"
	"github.com/troupe-sh/troupe/runtime/cni"
	"github.com/troupe-sh/troupe/runtime/sandbox"
)

// network removes what the agent made in the machine's network. In another
// namespace than its own the same things may be another agent's.
func (r *removal) network(ctx context.Context) error {
	if !r.Here {
		return nil
	}
	pods, _ := netip.ParsePrefix(r.Settings.PodCIDR) // an agent that never got that far has no room in firewalls
	return errors.Join(
		firewall.New(0).Remove(ctx, pods, r.Settings.PodCIDR6),
		nft.Remove(),
		route.Remove(),
		wireguard.Remove(r.Dirs.Run),
		sandbox.Teardown(),
	)
}

// attachments calls the CNI plugins to release what the pods still have. A failure does not stop the
// removal, because the plugin may have been uninstalled.
func (r *removal) attachments(ctx context.Context) error {
	if !r.Here {
		return nil
	}
	if err := cni.DetachAll(ctx, r.Dirs.Data, slog.New(slog.DiscardHandler)); err != nil && r.Warnings != nil {
		fmt.Fprintf(r.Warnings, "Warning: CNI plugins have not released all interfaces and addresses of the pods: %v\n", err)
	}
	return nil
}

// meshSocket removes the control socket that troupe-wireguard leaves behind.
func (r *removal) meshSocket(context.Context) error { return wireguard.RemoveSocket(r.Dirs.Run) }
