package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

func (p *Page) services() listing[*corev1.Service] {
	return listing[*corev1.Service]{
		columns: []column{{Name: "Endpoints", Class: "nowrap"}, {Name: "Connections", Class: "number"}, {Name: "Cluster IP"}, {Name: "External addresses"}, {Name: "Ports"}},
		searchable: func(s *corev1.Service) []string {
			return append(externalAddresses(s), string(s.Spec.Type), s.Spec.ClusterIP)
		},
		hint: "type, address",
		cells: func(ctx context.Context, shown []*corev1.Service) (rows [][]cell) {
			rates := p.connections(ctx, shown)
			for _, s := range shown {
				address := cell{Text: s.Spec.ClusterIP}
				if s.Spec.Type != corev1.ServiceTypeClusterIP {
					address.More = string(s.Spec.Type)
				}
				rows = append(rows, []cell{{Text: p.readyEndpoints(s)}, {Text: rates[s.Namespace+"/"+s.Name]}, address, textItems(externalAddresses(s)), textItems(servicePorts(s))})
			}
			return rows
		},
	}
}

func servicePorts(s *corev1.Service) (ports []string) {
	for _, port := range s.Spec.Ports {
		if port.NodePort > 0 {
			ports = append(ports, fmt.Sprintf("%d:%d/%s", port.Port, port.NodePort, port.Protocol))
		} else {
			ports = append(ports, fmt.Sprintf("%d/%s", port.Port, port.Protocol))
		}
	}
	return ports
}

func isSleeping(s *corev1.Service) bool { return sleep.MarkerOf(s).Phase == sleep.Sleeping }

// externalAddresses returns what "get" prints as EXTERNAL-IP.
func externalAddresses(s *corev1.Service) (all []string) {
	if s.Spec.Type == corev1.ServiceTypeExternalName {
		return []string{s.Spec.ExternalName}
	}
	for _, a := range s.Status.LoadBalancer.Ingress {
		all = append(all, cmp.Or(a.IP, a.Hostname))
	}
	return append(all, s.Spec.ExternalIPs...)
}

// describeService adds a Service's addresses, ports and endpoints to its page.
func (p *Page) describeService(ctx context.Context, v *object, s *corev1.Service) {
	var ports []cell
	for _, port := range s.Spec.Ports {
		c := cell{Text: fmt.Sprintf("%d/%s", port.Port, port.Protocol), More: "to " + port.TargetPort.String()}
		if port.NodePort > 0 {
			c.More += fmt.Sprintf(", node port %d", port.NodePort)
		}
		ports = append(ports, c)
	}
	v.Facts.add("Type", cell{Text: string(s.Spec.Type)})
	v.Facts.add("Cluster IP", cell{Text: cmp.Or(strings.Join(s.Spec.ClusterIPs, ", "), s.Spec.ClusterIP)})
	v.Facts.add("External addresses", textItems(externalAddresses(s)))
	self := []api.Key{api.KeyOf(s)}
	v.Facts.add("URLs", p.urlsOf(self)...)
	v.Facts.add("Routes", p.references(p.routesTo(self))...)
	v.Facts.add("Ports", ports...)
	v.Facts.add("Selector", cell{Text: labels.Set(s.Spec.Selector).String()})
	v.Facts.add("Connections", cell{Text: p.connections(ctx, []*corev1.Service{s})[s.Namespace+"/"+s.Name], More: "opened, on all reachable nodes"})
	v.Tables = append(v.Tables, p.endpoints(s))
}

func (p *Page) endpoints(s *corev1.Service) table {
	t := table{Caption: "Endpoints", Empty: "No endpoints.", Columns: []column{{Name: "Pod"}, {Name: "Condition"}, {Name: "Address"}, {Name: "Node"}}}
	if isSleeping(s) {
		t.Empty = "No endpoints while the workload sleeps."
	}
	for _, slice := range p.slicesOf(s) {
		for _, e := range slice.Endpoints {
			if len(t.Rows) == pageSize {
				return t
			}
			address := cell{Text: strings.Join(e.Addresses, " ")}
			target := address
			if e.TargetRef != nil && e.TargetRef.Kind == "Pod" {
				target = p.reference(api.Key{Resource: podResource, Namespace: s.Namespace, Name: e.TargetRef.Name})
			}
			condition := "Ready"
			if !ptr.Deref(e.Conditions.Ready, true) {
				condition = "Not ready"
			}
			t.Rows = append(t.Rows, []cell{target, {Text: condition}, address, p.nodeCell(ptr.Deref(e.NodeName, ""))})
		}
	}
	return t
}

// slicesOf returns the EndpointSlices that s owns. If s has neither those nor a selector, it finds them by label.
func (p *Page) slicesOf(s *corev1.Service) []*discoveryv1.EndpointSlice {
	if own := journal.IndexOrSkip[*discoveryv1.EndpointSlice](p.Hub, api.OwnedBy(s.UID)); len(own) > 0 || len(s.Spec.Selector) > 0 {
		return own
	}
	return slices.DeleteFunc(journal.ListOrSkip[*discoveryv1.EndpointSlice](p.Hub, s.Namespace), func(e *discoveryv1.EndpointSlice) bool {
		return e.Labels[discoveryv1.LabelServiceName] != s.Name
	})
}

// readyEndpoints returns a text such as "1 of 2 ready".
func (p *Page) readyEndpoints(s *corev1.Service) string {
	ready, all := 0, 0
	for _, slice := range p.slicesOf(s) {
		sliceIsIPv6 := slice.AddressType == discoveryv1.AddressTypeIPv6
		primaryIsIPv6 := clusternet.ServiceFamilies(s)[0] == clusternet.IPv6
		if sliceIsIPv6 != primaryIsIPv6 { // a pod is in the slices of both families
			continue
		}
		for _, e := range slice.Endpoints {
			all++
			if ptr.Deref(e.Conditions.Ready, true) {
				ready++
			}
		}
	}
	if all == 0 {
		return "none"
	}
	return fmt.Sprintf("%s of %s ready", formatInt(ready), formatInt(all))
}

// connections returns the formatted rate of new connections to each Service, by namespace/name, summed over the
// nodes that respond. A rate is known only from the second query on.
func (p *Page) connections(ctx context.Context, services []*corev1.Service) map[string]string {
	req := &messages.ListConnections{}
	for _, s := range services {
		req.Services = append(req.Services, s.Namespace+"/"+s.Name)
	}
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	found := queryNodes(p.readyNodes(), func(node string) (*messages.ConnectionsList, error) {
		return messages.NewUsagesClient(p.Calls).ListConnections(onNode(ctx, node), req)
	})
	rates := map[string]float64{}
	for _, l := range found {
		for _, s := range l.Services {
			if over := s.Over.AsDuration(); over > 0 {
				rates[s.Service] += float64(s.Opened) / over.Seconds()
			}
		}
	}
	formatted := map[string]string{}
	for name, n := range rates {
		formatted[name] = formatRate(n)
	}
	return formatted
}

// formatRate formats a rate per second in a suitable unit.
func formatRate(n float64) string {
	switch {
	case n == 0:
		return "0"
	case n < 1.0/60:
		return fmt.Sprintf("%.0f/h", n*time.Hour.Seconds())
	case n < 1:
		return fmt.Sprintf("%.0f/min", n*time.Minute.Seconds())
	case n < 9.95: // more would round to 10.0
		return fmt.Sprintf("%.1f/s", n)
	}
	return formatInt(int(n+0.5)) + "/s"
}
