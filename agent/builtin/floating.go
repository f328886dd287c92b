package builtin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	kadmission "k8s.io/apiserver/pkg/admission"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/addresses"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	nodeaddresses "github.com/troupe-sh/troupe/actors/node/addresses"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/arp"
	"github.com/troupe-sh/troupe/netproxy/nft"
)

const (
	// handOverTimeout bounds the wait for other nodes to take this node's floating addresses.
	handOverTimeout = 2 * time.Second
	// startupRenewal bounds renewAddresses, which cannot detect a newer holder.
	startupRenewal = 30 * time.Second
)

// FloatingAddresses declares virtual IPs, as MetalLB's layer 2 mode provides them: the leader grants each
// address to one node, its holder, which announces it on the local network. network returns the adapter for
// a node with the address own, and pool is a server's --address-pool.
func FloatingAddresses(leader addresses.Host, network func(own netip.Addr) nodeaddresses.Network, pool string) agent.Feature {
	return floatingAddresses(leader, func(own, _ netip.Addr) nodeaddresses.Network { return network(own) }, pool)
}

func floatingAddresses(leader addresses.Host, network func(own, own6 netip.Addr) nodeaddresses.Network, pool string) agent.Feature {
	return agent.Feature{
		Gates:     []features.Feature{features.FloatingAddresses, features.IngressAddress},
		Admission: floatingAdmission,
		Control: func(d actors.ControlDeps) []supervise.Node {
			return []supervise.Node{supervise.Leaf("addresses", "allocates floating addresses and selects their holders", reconcile.New(d.Reconciler(), addresses.New(addresses.Config{
				Host: leader, Hub: d.Journal.Hub(), Log: d.Log, Node: d.Node, Ranges: d.Ranges(), Silence: d.Patience.Filled().Silence, NoLoadBalancer: d.NoLoadBalancer,
			}), addresses.Resources...))}
		},
		Node: func(d *actors.NodeDeps) []supervise.Node {
			return []supervise.Node{supervise.Leaf("addresses", "holds and announces this node's floating addresses", nodeaddresses.New(nodeaddresses.Config{
				Kernel: d.Kernel, Log: d.Log, Registry: d.Registry, Feed: d.Feed, Network: network(cmp.Or(d.Private, d.Public), d.Public6), Pool: pool,
			}))}
		},
	}
}

// floatingAdmission keeps externalIPs out of the address pool, and warns about a LoadBalancer's
// annotations. With a pool, it removes the warning that loadBalancerIP is ignored.
func floatingAdmission(hub *journal.Hub) apiserver.Admission {
	return apiserver.Admission{
		Check: func(req kadmission.Attributes) error {
			return rejectPoolAddresses(req, func() floating.Pool { return floating.Read(hub).Pool })
		},
		Validate: func(req kadmission.Attributes, o api.Object, found *apiserver.Findings) error {
			if svc, ok := o.(*corev1.Service); ok && svc.Spec.Type == corev1.ServiceTypeLoadBalancer {
				primaryFamily := clusternet.ServiceFamilies(svc)[0]
				hasPool := floating.Read(hub).Pool.Has(primaryFamily)
				found.Warnings = slices.DeleteFunc(found.Warnings, func(w string) bool { return hasPool && strings.HasPrefix(w, "spec.loadBalancerIP:") })
				found.Warnings = append(found.Warnings, floating.AnnotationWarnings(svc, hasPool)...)
			}
			return validateIngressSettings(req, hub, found)
		},
	}
}

// validateIngressSettings checks an update that changes the [floating.IngressSettings]. It ignores other requests.
func validateIngressSettings(req kadmission.Attributes, hub *journal.Hub, found *apiserver.Findings) error {
	stored, updated, ok := apiserver.UpdatesSystemNamespace(req)
	unchanged := func(key string) bool { return stored.Annotations[key] == updated.Annotations[key] }
	if !ok || unchanged(floating.IngressAddressAnnotation) && unchanged(floating.IngressSharingAnnotation) {
		return nil
	}
	settings, err := floating.ParseIngressSettings(updated.Annotations)
	table := floating.Read(hub)
	before := floating.IngressSettingsOf(stored)
	addressChanged := !slices.Equal(before.Addresses, settings.Addresses)
	namespaceAdded := slices.ContainsFunc(settings.SharedWith, func(name string) bool { return !slices.Contains(before.SharedWith, name) })
	pinsOrSharesMore := len(settings.Addresses) > 0 && (addressChanged || namespaceAdded)
	if err == nil && pinsOrSharesMore {
		// An older leader would give the address to a Service that shares it, and move the ingress.
		err = cmp.Or(features.Check(hub, features.IngressAddress), table.CheckIngress(settings))
	}
	if err != nil {
		return kadmission.NewForbidden(req, err)
	}
	found.Warnings = append(found.Warnings, table.IngressWarnings(settings)...)
	return nil
}

func rejectPoolAddresses(req kadmission.Attributes, pool func() floating.Pool) error {
	return apiserver.RejectExternalIPs(req, func(ip string) string {
		if addr, err := netip.ParseAddr(ip); err != nil || !pool().Contains(addr.Unmap()) {
			return ""
		}
		return fmt.Sprintf("the address pool %s: use a LoadBalancer Service with loadBalancerIP instead", pool())
	})
}

func (h Host) floatingAddresses() agent.Feature {
	leader := addresses.Host{Prober: arp.New(netip.Addr{}), APIPort: uint16(h.Settings.Port), Contact: h.LastContact}
	f := floatingAddresses(leader, func(own, own6 netip.Addr) nodeaddresses.Network {
		return floatingNetwork{h.addressAnnouncer(own, own6), h.HostPorts}
	}, h.addressPool())
	deadline := time.Now().Add(startupRenewal)
	f.Startup = []lifecycle.Service{{Name: "address-leases", Purpose: "renews the floating addresses while the agent starts", Run: func(ctx context.Context) error {
		return h.renewAddresses(ctx, deadline)
	}}}
	if h.Agent.Journal != nil {
		f.Services = []lifecycle.Service{{Name: "api-floating", Purpose: "serves the API at its floating address, if it has one", Run: h.serveFloatingAPI}}
	}
	f.Stopping = h.handOverAddresses
	return f
}

// addressAnnouncer returns the adapter that holds floating addresses in the cluster's families.
func (h Host) addressAnnouncer(own, own6 netip.Addr) *arp.Host {
	if h.Settings.Network.DualStack() {
		return arp.NewDualStack(own, own6)
	}
	return arp.New(own)
}

// floatingNetwork holds floating addresses, and keeps the pods' host ports off them.
type floatingNetwork struct {
	*arp.Host
	hostPorts *nft.HostPorts
}

// Hold excludes the addresses from host ports before the kernel answers for them.
func (n floatingNetwork) Hold(ctx context.Context, grants []floating.Grant) error {
	held := make([]netip.Addr, len(grants))
	for i, g := range grants {
		held[i] = g.Address
	}
	return errors.Join(n.hostPorts.Exclude(held), n.Host.Hold(ctx, grants))
}

// renewAddresses renews the leases of this node's floating addresses during the start of the agent,
// which outlasts a lease if there is no quorum. The first renewal is delayed, so that an agent in a
// crash loop lets the leases expire.
func (h Host) renewAddresses(ctx context.Context, deadline time.Time) error {
	announcer := h.addressAnnouncer(netip.Addr{}, netip.Addr{}) // a renewal does not need the node's own addresses
	for lifecycle.Sleep(ctx, 500*time.Millisecond) && time.Now().Before(deadline) {
		node := journal.GetOrSkip[*corev1.Node](h.Agent.Replica(), "", h.Agent.Node) // an unreadable Node has no grants
		if err := announcer.Renew(ctx, floating.GrantsOf(node)); err != nil {
			return fmt.Errorf("cannot renew the leases of floating addresses: %w", err)
		}
	}
	return nil
}

// addressPool returns the setting that this node publishes, and warns of likely mistakes.
func (h Host) addressPool() string {
	setting := h.Settings.AddressPool
	if setting == "" {
		return ""
	}
	if h.Agent.Journal == nil {
		h.Agent.Log.Warn("--address-pool is ignored on a worker node: set it on a server")
		return ""
	}
	pool, _ := floating.ParsePool(setting) // the configuration was validated
	if outside, _ := arp.OutsideSubnets(pool); outside.IsValid() {
		h.Agent.Log.Warn("--address-pool has addresses outside this host's subnets: clients reach them only if a router delivers them to this network", "first", outside)
	}
	return setting
}

// serveFloatingAPI keeps this server listening at the API's floating addresses, ready to take them over.
func (h Host) serveFloatingAPI(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, f := range h.Settings.Network.Families() {
		group.Go(func() error { return h.serveFloatingAPIOf(ctx, f) })
	}
	return group.Wait()
}

// serveFloatingAPIOf serves the API at the floating address of one IP family, and listens again whenever
// that address changes.
func (h Host) serveFloatingAPIOf(ctx context.Context, f clusternet.Family) error {
	moved := errors.New("the API's floating address has changed")
	hub := h.Agent.Replica()
	for {
		at := floating.Read(hub).APIEndpointOf(f)
		group, ctx := errgroup.WithContext(ctx)
		if at.IsValid() {
			group.Go(func() error { return h.ServeAPI(ctx, at) })
		}
		group.Go(func() error {
			changed := func(s *journal.State) bool { return floating.Read(s).APIEndpointOf(f) != at }
			if err := hub.Until(ctx, changed, api.ConfigMaps); err != nil {
				return err
			}
			return moved // an error, so that the group cancels ServeAPI
		})
		if err := group.Wait(); !errors.Is(err, moved) {
			return err
		}
	}
}

// handOverAddresses moves the floating addresses that the agent's exit would interrupt: all of
// them for "troupe down" or a host shutdown, and otherwise only the API's.
func (h Host) handOverAddresses() {
	m := floating.HandOver{Because: floating.Restarting}
	dirs := h.Settings.Dirs()
	if _, err := os.Stat(dirs.PIDFile()); err != nil || dirs.IsStopping() { // a host shutdown removes the PID file
		m.Because = floating.Stopping
	}
	if _, err := h.Agent.Ask(h.Agent.System.NewLocalPID(actors.AddressesPath), m, handOverTimeout); err != nil {
		h.Agent.Log.Warn("exiting before another node has taken this node's floating addresses", "error", err)
	}
}
