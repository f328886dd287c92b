package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	routes "github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// route is a path of an Ingress with its backend.
type route struct {
	host, path string
	service    api.Key // without a name for a resource backend
	port       string
}

func routesOf(ing *networkingv1.Ingress) (all []route) {
	add := func(host, path string, backend networkingv1.IngressBackend) {
		r := route{host: cmp.Or(host, "*"), path: path}
		if s := backend.Service; s != nil {
			r.service = api.Key{Resource: serviceResource, Namespace: ing.Namespace, Name: s.Name}
			r.port = cmp.Or(s.Port.Name, strconv.Itoa(int(s.Port.Number)))
		}
		all = append(all, r)
	}
	for _, rule := range ing.Spec.Rules {
		if rule.HTTP != nil {
			for _, path := range rule.HTTP.Paths {
				add(rule.Host, cmp.Or(path.Path, "/"), path.Backend)
			}
		}
	}
	if backend := ing.Spec.DefaultBackend; backend != nil {
		add("", "(default backend)", *backend)
	}
	return all
}

// hostCells returns the hosts of ing, and marks those for which it configures TLS.
func hostCells(ing *networkingv1.Ingress) []cell {
	hasTLS := tlsHosts(ing)
	return limitedCells(ingressapi.Hosts(ing), func(host string) cell {
		c := cell{Text: cmp.Or(host, "*")}
		if hasTLS(host) {
			c.More = "HTTPS"
		}
		return c
	})
}

// tlsHosts returns a function that reports whether ing configures TLS for the host of one of its rules.
func tlsHosts(ing *networkingv1.Ingress) func(host string) bool {
	if slices.ContainsFunc(ing.Spec.TLS, func(entry networkingv1.IngressTLS) bool { return len(entry.Hosts) == 0 && entry.SecretName != "" }) {
		return func(string) bool { return true } // an entry without hosts covers them all
	}
	covered := map[string]bool{}
	for _, certificate := range ingressapi.Certificates(ing) {
		for _, host := range certificate.Hosts {
			covered[host] = true
		}
	}
	return func(host string) bool { return covered[host] || covered[ingressapi.Wildcard(host)] }
}

func ingressAddresses(ing *networkingv1.Ingress) (all []string) {
	for _, a := range ing.Status.LoadBalancer.Ingress {
		all = append(all, cmp.Or(a.IP, a.Hostname))
	}
	return all
}

func (p *Page) ingresses() listing[*networkingv1.Ingress] {
	return listing[*networkingv1.Ingress]{
		columns: []column{{Name: "Hosts"}, {Name: "External addresses"}, {Name: "Services"}, {Name: "Class"}, {Name: "5xx or no response", Class: "number"}},
		searchable: func(ing *networkingv1.Ingress) []string {
			return append(ingressapi.Hosts(ing), ingressAddresses(ing)...)
		},
		hint: "host, address",
		cells: func(ctx context.Context, shown []*networkingv1.Ingress) (rows [][]cell) {
			recent := p.recentRequests(ctx, shown)
			for _, ing := range shown {
				rows = append(rows, []cell{
					{Items: hostCells(ing)},
					textItems(ingressAddresses(ing)),
					{Items: p.references(ingressapi.ServiceKeys(ing))},
					{Text: ingressapi.ClassOf(ing)},
					errorCell(recent[api.KeyOf(ing)]),
				})
			}
			return rows
		},
	}
}

// describeIngress adds an Ingress's hosts, addresses, routes and traffic to its page.
func (p *Page) describeIngress(ctx context.Context, v *object, ing *networkingv1.Ingress) {
	v.Facts.add("Hosts", hostCells(ing)...)
	v.Facts.add("External addresses", textItems(ingressAddresses(ing)))
	v.Facts.add("Class", cell{Text: ingressapi.ClassOf(ing)})
	t := table{Caption: "Routes", Empty: "No routes.", Columns: []column{{Name: "Host"}, {Name: "Path"}, {Name: "Service"}, {Name: "Port"}}}
	all := routesOf(ing)
	if len(all) > pageSize {
		t.Caption = fmt.Sprintf("Routes (the first %d of %s)", pageSize, formatInt(len(all)))
	}
	for _, r := range all[:min(len(all), pageSize)] {
		t.Rows = append(t.Rows, []cell{{Text: r.host}, {Text: r.path}, p.reference(r.service), {Text: r.port}})
	}
	v.Tables = append(v.Tables, t, p.traffic(ctx, ing))
}

// routeStats queries each node once for the counters of Ingresses. An empty namespace or name matches
// all, regardless of the user's permissions.
func (p *Page) routeStats(ctx context.Context, namespace, name string) (all []routes.RouteStats) {
	if p.RouteStats == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	for _, ofNode := range queryNodes(p.readyNodes(), func(node string) ([]routes.RouteStats, error) { return p.RouteStats(ctx, node, namespace, name) }) {
		all = append(all, ofNode...)
	}
	return slices.DeleteFunc(all, func(r routes.RouteStats) bool { return r.Route.Kind != "Ingress" || r.Window <= 0 })
}

// recentRequests returns the last minute's requests of at least the given Ingresses.
func (p *Page) recentRequests(ctx context.Context, shown []*networkingv1.Ingress) map[api.Key]routes.Counts {
	if len(shown) == 0 {
		return nil
	}
	namespace := shown[0].Namespace
	if slices.ContainsFunc(shown, func(ing *networkingv1.Ingress) bool { return ing.Namespace != namespace }) {
		namespace = "" // they are in several namespaces, so query all
	}
	sums := map[api.Key]routes.Counts{}
	for _, r := range p.routeStats(ctx, namespace, "") {
		key := api.Key{Resource: ingressResource, Namespace: r.Route.Namespace, Name: r.Route.Name}
		sums[key] = sums[key].Plus(r.Recent)
	}
	return sums
}

func errorCell(c routes.Counts) cell {
	if c.Requests() == 0 {
		return cell{}
	}
	return cell{Text: fmt.Sprintf("%.1f%%", 100*float64(c.Errors())/float64(c.Requests())), More: "of " + countOf(int(c.Requests()), "request")}
}

// routeTraffic is the traffic of a route on all nodes.
type routeTraffic struct {
	total     uint64
	recent    routes.Counts
	perSecond float64
}

// traffic returns the table of an Ingress's routes with their rates, errors and latencies.
func (p *Page) traffic(ctx context.Context, ing *networkingv1.Ingress) table {
	t := table{Caption: "Traffic in the last minute, on all reachable nodes", Empty: "The built-in ingress has served no request for this Ingress.", Columns: []column{
		{Name: "Route"},
		{Name: "Requests", Class: "number"},
		{Name: "5xx or no response", Class: "number"},
		{Name: "Median latency", Class: "number"},
		{Name: "99th percentile", Class: "number"},
	}}
	sums := map[string]routeTraffic{}
	for _, r := range p.routeStats(ctx, ing.Namespace, ing.Name) {
		name := cmp.Or(r.Route.Host, "*") + cmp.Or(r.Route.Path, " (default backend)")
		sum := sums[name]
		sum.total += r.Total.Requests()
		sum.recent = sum.recent.Plus(r.Recent)
		sum.perSecond += float64(r.Recent.Requests()) / r.Window.Seconds()
		sums[name] = sum
	}
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		t.Rows = append(t.Rows, sums[name].row(name))
	}
	return t
}

func (r routeTraffic) row(name string) []cell {
	row := []cell{{Text: name}, {Text: formatRate(r.perSecond), More: formatInt(int(r.total)) + " in total"}}
	if r.recent.Requests() == 0 {
		return append(row, cell{}, cell{}, cell{})
	}
	row = append(row, cell{Text: errorCell(r.recent).Text})
	for _, q := range []float64{0.5, 0.99} {
		if bound, below := r.recent.Quantile(q); below {
			row = append(row, cell{Text: "≤ " + bound.String()})
		} else {
			row = append(row, cell{Text: "> " + bound.String()})
		}
	}
	return row
}
