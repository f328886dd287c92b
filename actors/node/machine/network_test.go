package machine_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// These tests cover how the actor that maintains the Node configures the pod network. The world is in machine_test.go.
// w.written returns the Node's writes since the last call, and w.set changes the fakes under their lock. The node is
// n1, with the host address 192.0.2.1 and the pod CIDR 10.1.0.0/24. Its actor checks the network every 5 s, and every
// 500 ms while a CNI configuration is missing. "status True" is a status write with that Ready condition.

// scriptedRuntime lets world.configure decide whether Configure succeeds.
type scriptedRuntime struct {
	*fake.Runtime
	w *world
}

func (r scriptedRuntime) Configure(ctx context.Context, n container.Network) (err error) {
	r.w.set(func() {
		if r.w.configure != nil {
			err = r.w.configure(n)
		}
	})
	if err != nil {
		return err
	}
	return r.Runtime.Configure(ctx, n)
}

var (
	dualStack = clusternet.Options{Pods6: netip.MustParsePrefix("fd77:1::/56"), Services6: netip.MustParsePrefix("fd77:2::/112")}
	podCIDR6  = netip.MustParsePrefix("fd77:1::/64")
)

// assignIPv6 appends the IPv6 pod CIDR, as the leader does.
func (w *world) assignIPv6() {
	w.set(func() {
		n := w.node.DeepCopy()
		n.Spec.PodCIDRs = []string{n.Spec.PodCIDR, podCIDR6.String()}
		w.store(n)
	})
	w.wake()
	w.Advance(time.Second)
}

func formatAddresses(addresses []corev1.NodeAddress) string {
	var all []string
	for _, a := range addresses {
		all = append(all, a.Address)
	}
	return strings.Join(all, " ")
}

func TestTheIPv6PodCIDRArrivesWhileTheNodeStaysReady(t *testing.T) {
	for _, options := range []clusternet.Options{dualStack, {}} { // an agent can still lack the ranges
		w := newWorld()
		w.network = options
		runAs(t, w, singleNode, func(w *world) {
			w.Start()
			if got := w.runtime.Network(); got.PodCIDR6.IsValid() || got.ClusterCIDR6.IsValid() {
				t.Errorf("before the assignment: %+v", got)
			}
			w.written()
			w.assignIPv6()
			if got := w.runtime.Network(); (got.PodCIDR6 == podCIDR6) != options.DualStack() || got.ClusterCIDR6 != options.Pods6 || got.ServiceCIDR6 != options.Services6 {
				t.Errorf("with %+v: %+v", options, got)
			}
			if got := w.written(); len(got) > 0 {
				t.Errorf("writes %v, want none", got)
			}
		})
	}
}

func TestAnIPv6FailureLeavesTheNodeReady(t *testing.T) {
	w := newWorld()
	w.network = dualStack
	w.configure = func(n container.Network) error {
		if n.PodCIDR6.IsValid() {
			return errors.New("IPv6 is disabled")
		}
		return nil
	}
	runAs(t, w, singleNode, func(w *world) {
		w.Start()
		w.written()
		w.assignIPv6()
		w.Advance(time.Minute)
		if got := w.written(); len(got) > 0 || !slices.Equal(w.events, []string{"NodeReady v1/Node", "IPv6Unavailable v1/Node"}) {
			t.Errorf("writes %v, events %v", got, w.events)
		}
		w.Crash()
		w.Advance(time.Minute)
		if got := ready(w.node); got != "True" {
			t.Errorf("Ready is %s after a restart, want True", got)
		}
		w.set(func() { w.configure = nil })
		w.Advance(time.Minute)
		if got := w.runtime.Network().PodCIDR6; got != podCIDR6 {
			t.Errorf("IPv6 pod CIDR %v after the repair", got)
		}
	})
}

// The node's addresses in the WireGuard mesh come first in each family, and are not offered to clients. They are the
// first addresses of its pod CIDRs: 10.1.0.1 and fd77:1::1.
func TestAddressesOfADualStackNode(t *testing.T) {
	w := newWorld()
	w.network, w.mesh = dualStack, netip.MustParseAddr("10.1.0.1")
	w.registration.ExternalIPs = []netip.Addr{netip.MustParseAddr("2001:db8:9::1")}
	runAs(t, w, singleNode, func(w *world) {
		w.Start()
		w.assignIPv6()
		w.set(func() { w.facts.Addr6 = netip.MustParseAddr("2001:db8::1") })
		w.Advance(time.Minute)
		if got, want := formatAddresses(w.node.Status.Addresses), "10.1.0.1 192.0.2.1 fd77:1::1 2001:db8::1 2001:db8:9::1 n1"; got != want {
			t.Errorf("addresses %q, want %q", got, want)
		}
		if got, want := formatAddresses(mesh.HostAddresses(w.node)), "192.0.2.1 2001:db8::1 2001:db8:9::1 n1"; got != want {
			t.Errorf("addresses for clients %q, want %q", got, want)
		}
	})
}

func TestAnIPv4ClusterIgnoresAnExternalIPv6Address(t *testing.T) {
	w := newWorld()
	w.registration.ExternalIPs = []netip.Addr{netip.MustParseAddr("2001:db8:9::1")}
	runAs(t, w, singleNode, func(w *world) {
		w.Start()
		w.Advance(time.Minute)
		if got := formatAddresses(w.node.Status.Addresses); got != "192.0.2.1 n1" || !slices.Contains(w.events, "NodeSettingIgnored v1/Node") {
			t.Errorf("addresses %s, events %v", got, w.events)
		}
	})
}

func TestTheNodeIsReadyWhileItHasACNIConfiguration(t *testing.T) {
	missing := func(container.Network) error {
		return fmt.Errorf("no configuration in /etc/cni/net.d: %w", container.ErrNotReady)
	}
	w := newWorld()
	w.network.CNI, w.configure = true, missing
	runAs(t, w, singleNode, func(w *world) {
		w.Start()
		w.written()
		w.Advance(time.Minute + 100*time.Millisecond)
		if got := w.written(); len(got) > 0 || !clusternet.AwaitsPlugin(w.node) || !strings.Contains(fmt.Sprint(w.node.Status.Conditions), "/etc/cni/net.d") {
			t.Errorf("writes %v, conditions %v", got, w.node.Status.Conditions)
		}
		w.set(func() { w.configure = nil })
		w.Advance(time.Second)
		w.Advance(time.Minute)
		if got := w.written(); !slices.Equal(got, []string{"status True"}) || w.node.Labels[api.PodNetworkLabel] != "" {
			t.Errorf("with a configuration: writes %v, labels %v", got, w.node.Labels)
		}
		w.set(func() { w.configure = missing })
		w.Advance(5 * time.Second)
		if !clusternet.AwaitsPlugin(w.node) {
			t.Errorf("after its removal: %v", w.node.Status.Conditions)
		}
		w.set(func() { w.configure = nil })
		w.Advance(time.Second) // of virtual time, and before the next check
		if got := ready(w.node); got != "True" {
			t.Errorf("Ready is %s a second after the configuration has returned, want True", got)
		}
		w.set(func() { w.configure, w.factsErr = missing, errors.New("disk failure") })
		w.Advance(time.Minute)
		if ready(w.node) != "False" || clusternet.AwaitsPlugin(w.node) {
			t.Errorf("with a second cause: %v", w.node.Status.Conditions)
		}
	})
}

// The chain is a list of CNI plugins that is added to the built-in pod network.
func TestTheNodeIsNotReadyWhileItsChainIsMissing(t *testing.T) {
	w := newWorld()
	w.chain = true
	runAs(t, w, singleNode, func(w *world) {
		w.Start()
		w.Advance(time.Minute)
		w.set(func() { w.configure = func(container.Network) error { return container.ErrNoPodNetwork } })
		w.Advance(10 * time.Second)
		if !clusternet.AwaitsPlugin(w.node) {
			t.Errorf("without the chain: %v", w.node.Status.Conditions)
		}
		w.set(func() { w.configure = nil })
		w.Advance(time.Second)
		if got := ready(w.node); got != "True" {
			t.Errorf("Ready is %s after the chain has returned, want True", got)
		}
	})
}

func TestACloudNodeReportsItsIPv6Address(t *testing.T) {
	w := newWorld()
	w.network, w.registration.ExternalCloud = dualStack, true
	runAs(t, w, singleNode, func(w *world) {
		w.Start()
		w.assignIPv6()
		for _, ip := range []string{"2001:db8::1", "2001:db8::2"} {
			w.set(func() { w.facts.Addr6 = netip.MustParseAddr(ip) })
			w.Advance(time.Minute)
			if got, want := formatAddresses(w.current().Status.Addresses), "192.0.2.1 "+ip+" n1"; got != want {
				t.Errorf("got the addresses %s, want %s", got, want)
			}
		}
	})
}
