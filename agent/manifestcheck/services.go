package manifestcheck

import (
	"context"
	"fmt"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/addresses"
	"github.com/troupe-sh/troupe/actors/control/services"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// This file runs the controllers that give Services their external addresses and ports.

// nodeAddress is from a range that no network uses, so it is in no pool.
const nodeAddress = "240.0.0.1"

// ingressPorts returns the ports on which a node's proxy would serve the stored Ingresses.
func (c *cluster) ingressPorts() []uint16 {
	if !c.settings.Ingress.Enabled || ingressindex.Build(c.agent.Replica().Snapshot()).Len() == 0 {
		return nil
	}
	return []uint16{ingressapi.HTTPPort, ingressapi.HTTPSPort}
}

// registerNode stores the Node that a server with the cluster's settings would report now.
func (c *cluster) registerNode(ctx context.Context) error {
	node := &corev1.Node{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
		ObjectMeta: metav1.ObjectMeta{Name: c.agent.Node, Annotations: map[string]string{floating.PoolAnnotation: c.settings.AddressPool}},
		Status: corev1.NodeStatus{
			Addresses:  []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: nodeAddress}},
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
		},
	}
	stored := journal.MustGet[*corev1.Node](c.agent.Replica(), "", node.Name)
	if stored == nil {
		return c.commit(ctx, command.Change{Op: command.Create, Key: api.KeyOf(node), Object: node})
	}
	node = stored.DeepCopy()
	node.Annotations[ingressapi.NodeAnnotation] = ingressapi.NodeStatus{Ports: c.ingressPorts()}.Annotation()
	return c.commit(ctx, command.Replace(stored, node))
}

// allocateAddresses has the controller of floating addresses serve the stored objects.
func (c *cluster) allocateAddresses(ctx context.Context) error {
	if err := c.registerNode(ctx); err != nil {
		return fmt.Errorf("register the node: %w", err)
	}
	return c.settle(ctx, addresses.New(addresses.Config{
		Host: addresses.Host{Prober: emptyNetwork{}, APIPort: uint16(c.settings.Port)},
		Hub:  c.agent.Replica(), Log: c.agent.Log, Node: c.agent.Node, Ranges: c.agent.Ranges(), NoLoadBalancer: !c.settings.LoadBalancer,
	}))
}

// emptyNetwork is one subnet in which no other host has an address. It sends no packet.
type emptyNetwork struct{}

// Probe implements [addresses.Prober].
func (emptyNetwork) Probe(_ context.Context, targets []netip.Addr) (map[netip.Addr]floating.ProbeResult, error) {
	results := map[netip.Addr]floating.ProbeResult{}
	for _, a := range targets {
		results[a] = floating.ProbeResult{Subnet: netip.PrefixFrom(a, 0).Masked()}
	}
	return results, nil
}

// addServiceProblems warns about the Services that do not get the addresses and ports that they request.
func (c *cluster) addServiceProblems(ctx context.Context, objects []*object) error {
	if err := c.allocateAddresses(ctx); err != nil {
		return err
	}
	hub := c.agent.Replica()
	config := services.Config{Domain: c.settings.ClusterDomain, Ranges: c.agent.Ranges(), NoLoadBalancer: !c.settings.LoadBalancer}
	for o, svc := range stored[*corev1.Service](c, objects) {
		if api.WantsBuiltInBalancer(svc) {
			if err := c.settle(ctx, services.New(hub, o.key, config)); err != nil {
				return fmt.Errorf("run the controller of %s: %w", o.key, err)
			}
		}
	}
	nodes, ingressPorts := journal.MustList[*corev1.Node](hub, ""), c.ingressPorts()
	for o, svc := range stored[*corev1.Service](c, objects) {
		for _, problem := range services.ExposureProblems(hub, svc, config) {
			o.warn(problem.String())
		}
		for _, port := range ingressPorts {
			if c.settings.LoadBalancer && ingressnet.BalancesOnNodes(svc, port, nodes) {
				o.warn(fmt.Sprintf("the built-in ingress also needs port %d/TCP of the nodes, and whichever comes first keeps it: give the Service another port, or set --address-pool", port))
			}
		}
	}
	return nil
}

// poolNotes returns the controller's warnings about the pool itself, and about the addresses of the API and the ingress.
func (c *cluster) poolNotes() (all []string) {
	for _, e := range journal.MustList[*corev1.Event](c.agent.Replica(), "") {
		about := e.InvolvedObject
		aboutPool := about.Name == floating.Key.Name || about.Kind == "Node" && about.Name == c.agent.Node
		if aboutPool && e.Type == corev1.EventTypeWarning {
			all = append(all, e.Message)
		}
	}
	return all
}
