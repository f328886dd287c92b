package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

const sliceResource = "endpointslices.discovery.k8s.io"

// listServices is the page of services, with who stands behind each and how many
// connections are opened to it.
func (p *Page) listServices(r *http.Request) (view, error) {
	asked := r.URL.Query()
	search := parse(asked.Get("q"))
	var found []*corev1.Service
	for _, s := range decoded[*corev1.Service](p.Hub.List("services", search.namespace)) {
		if search.labelled(s) && matches(search.words, s.Namespace+"/"+s.Name, string(s.Spec.Type), s.Spec.ClusterIP) {
			found = append(found, s)
		}
	}
	shown, pages := cut("services", asked, found)
	t := table{Caption: "Services", Empty: "No matching Services.", Columns: []column{
		{Name: "Service"}, {Name: "Endpoints"}, {Name: "Connections", Class: "number"}, {Name: "Address"}, {Name: "Ports"}, {Name: "Type", Class: "minor"}, {Name: "Age", Class: "minor"},
	}}
	rates := p.connections(r.Context(), shown)
	for _, s := range shown {
		state := p.ofService(s)
		var ports []string
		for _, port := range s.Spec.Ports {
			ports = append(ports, fmt.Sprintf("%d/%s", port.Port, port.Protocol))
		}
		t.Rows = append(t.Rows, []cell{
			{Text: s.Name, Link: linkTo(api.KeyOf(s)), More: s.Namespace},
			{State: &state, More: state.Why},
			{Text: rates[s.Namespace+"/"+s.Name]},
			{Text: s.Spec.ClusterIP},
			{Text: strings.Join(ports, " ")},
			{Text: string(s.Spec.Type)},
			{Text: age(s.CreationTimestamp.Time)},
		})
	}
	return view{"list", "Services", list{Search: asked.Get("q"), Hint: "name, type, address, ns:NAMESPACE or label=value", Table: t, Pages: pages}}, nil
}

// slicesOf are a service's: those that its controller keeps, and others by label
// where there are none.
func (p *Page) slicesOf(s *corev1.Service) []*discoveryv1.EndpointSlice {
	if own := decoded[*discoveryv1.EndpointSlice](p.Hub.Index(api.OwnedBy(s.UID), sliceResource)); len(own) > 0 || len(s.Spec.Selector) > 0 {
		return own
	}
	return slices.DeleteFunc(decoded[*discoveryv1.EndpointSlice](p.Hub.List(sliceResource, s.Namespace)), func(e *discoveryv1.EndpointSlice) bool {
		return e.Labels[discoveryv1.LabelServiceName] != s.Name
	})
}

// ofService says how many of those behind a service are ready.
func (p *Page) ofService(s *corev1.Service) state {
	if s.Spec.Type == corev1.ServiceTypeExternalName {
		return state{Level: good, Word: "External", Why: s.Spec.ExternalName}
	}
	ready, all := 0, 0
	for _, slice := range p.slicesOf(s) {
		for _, e := range slice.Endpoints {
			all++
			if e.Conditions.Ready == nil || *e.Conditions.Ready {
				ready++
			}
		}
	}
	out := state{Level: good, Word: fmt.Sprintf("%s of %s ready", number(ready), number(all))}
	switch {
	case all == 0:
		out = state{Level: poor, Word: "No endpoints", Why: "connections are refused"}
	case ready == 0:
		out.Level, out.Why = bad, "connections are refused"
	case ready < all:
		out.Level = poor
	}
	return out
}

// connections are how many are opened each second to services, by namespace/name:
// the sum of the machines that say so. Nothing is known of a service before it was
// asked for twice.
func (p *Page) connections(ctx context.Context, services []*corev1.Service) map[string]string {
	ask := &messages.ListConnections{}
	for _, s := range services {
		ask.Services = append(ask.Services, s.Namespace+"/"+s.Name)
	}
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	found := each(p.machinesAlive(), func(node string) (*messages.ConnectionsList, error) {
		return messages.NewUsagesClient(p.Calls).ListConnections(on(ctx, node), ask)
	})
	rates := map[string]float64{}
	for _, l := range found {
		for _, s := range l.Services {
			if over := s.Over.AsDuration(); over > 0 {
				rates[s.Service] += float64(s.Opened) / over.Seconds()
			}
		}
	}
	words := map[string]string{}
	for name, n := range rates {
		words[name] = perTime(n)
	}
	return words
}

// perTime is a rate a second in the unit that suits it.
func perTime(n float64) string {
	switch {
	case n == 0:
		return "0"
	case n < 1.0/60:
		return fmt.Sprintf("%.0f/h", n*time.Hour.Seconds())
	case n < 1:
		return fmt.Sprintf("%.0f/min", n*time.Minute.Seconds())
	case n < 9.95:
		return fmt.Sprintf("%.1f/s", n)
	}
	return number(int(n+0.5)) + "/s"
}
