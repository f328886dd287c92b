package dashboard

import (
	"errors"
	"fmt"
	"net/http"
	"slices"

	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
)

// app is the page of the app that an object belongs to.
type app struct {
	Root       cell
	Kind       string
	Namespace  cell
	State      state
	Cause      *cause // nil: there is no problem
	Why        reason
	Pictures   []picture // for a wide and for a narrow screen
	Truncated  bool
	Restricted bool
	Table      table // the picture as text
}

var appResources = slices.Concat(graph.Routes, graph.Workloads, []string{serviceResource, podResource, api.Claims})

// appLink returns "" for an object that is not part of an app.
func appLink(key api.Key) string {
	if !slices.Contains(appResources, key.Resource) {
		return ""
	}
	return pageURL("app", "of", key.String())
}

func appCell(o api.Object) cell { return cell{Text: "Map", Link: appLink(api.KeyOf(o))} }

var appColumn = column{Name: "App map", Class: "action"}

// app builds the page of the app around the object in the parameter "of".
func (p *Page) app(r *http.Request) (view, error) {
	ctx, ref := r.Context(), r.URL.Query().Get("of")
	key, ok := p.parseKey(ref)
	if !ok || appLink(key) == "" {
		return view{}, notFound{fmt.Errorf("%q is not a route, Service, workload, pod or PVC: use KIND/NAMESPACE/NAME, such as services/default/web", ref)}
	}
	if p.getObject(key) == nil {
		return view{}, notFound{fmt.Errorf("%s not found", key)}
	}
	g, err := p.App(ctx, key)
	if err != nil {
		return view{}, errors.New(status.Convert(err).Message())
	}
	m := p.newAppMap(g)
	explanation := p.why(ctx, g.Worst) // unlike the graph's, it has log lines and changes
	page := &app{
		Root: p.reference(key), Kind: p.Hub.KindFor(key.Resource).Kind, Namespace: p.reference(api.Key{Resource: "namespaces", Name: key.Namespace}),
		State: stateOf(p.getObject(key), m.nodes[key].Reason), Why: p.reasonOf(explanation, maxCauseDepth),
		Truncated: g.Truncated, Restricted: p.restricted(),
	}
	if page.Why.State.needsAttention() {
		page.Cause = p.causeOf(explanation)
		page.Cause.Elsewhere = g.Worst != key
		page.Why.omitRepeated(page.Cause)
		if b := m.boxOf[graph.TopOwner(p.Hub.view, why.KeyOf(rootcause.Object(explanation)))]; b != nil {
			b.IsCause = true
		}
	}
	narrow := m.draw("narrow", 1)
	page.Pictures = []picture{m.draw("wide", 3), narrow}
	page.Table = m.table(narrow.Boxes)
	return view{"app", key.Name + " · App map", page}, nil
}
