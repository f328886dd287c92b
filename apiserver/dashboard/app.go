package dashboard

import (
	"errors"
	"fmt"
	"net/http"
	"slices"

	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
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

// cause is the root cause of a problem.
type cause struct {
	reason
	Elsewhere bool   // the page's own object has no problem
	Object    cell   // that the subject is a part of; empty if the subject is an object
	Logs      string // a link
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

func (p *Page) causeOf(r *messages.Reason) *cause {
	root := rootcause.Of(r)
	c := &cause{reason: p.reasonOf(root, 0), Logs: p.failureLog(r)}
	c.NextStep = r.NextStep
	c.Notes = notesOf(r)
	if key := why.KeyOf(rootcause.Object(r)); root.Resource == "" && key.Resource != "" {
		c.Object = p.reference(key)
		c.Object.Text = why.Kind(key.Resource) + " " + key.Name
	}
	return c
}

// omitRepeated removes the log lines, the notes and the next step that c shows.
func (r *reason) omitRepeated(c *cause) {
	r.NextStep = ""
	if slices.Equal(r.Output, c.Output) {
		r.Output = nil
	}
	if slices.Equal(r.Notes, c.Notes) {
		r.Notes = nil
	}
	for i := range r.Causes {
		r.Causes[i].omitRepeated(c)
	}
}

// failureLog returns a link to the log of the last pod on the way to the root cause of r, or "".
func (p *Page) failureLog(r *messages.Reason) string {
	if r != nil {
		for _, step := range slices.Backward(rootcause.Chain(r)) {
			if step.Resource == podResource {
				return p.podLog(step)
			}
		}
	}
	return ""
}

// failingContainer returns the first container among the causes of a pod's reason, or else the default one.
func failingContainer(o *corev1.Pod, r *messages.Reason) (name string, exited bool) {
	containers := allContainers(o)
	for _, cause := range r.Causes {
		for _, c := range containers {
			if why.IsOfContainer(c.Name, cause) {
				return c.Name, judge.IsExit(cause)
			}
		}
	}
	return defaultContainer(o), false
}

// podLog returns a link to the container and the run that the reason of a pod is about. It is "" if the
// user cannot read that log, or the container has never started.
func (p *Page) podLog(r *messages.Reason) string {
	o := journal.LookupOrSkip[*corev1.Pod](p.Hub, why.KeyOf(r))
	if o == nil || p.logsCell(o, "").empty() {
		return ""
	}
	container, exited := failingContainer(o, r)
	switch s := containerStatus(o, container); {
	case s.State.Waiting != nil && s.LastTerminationState.Terminated == nil:
		return ""
	case s.State.Running != nil && exited:
		return logsLink(api.KeyOf(o), container) + "&previous=yes"
	}
	return logsLink(api.KeyOf(o), container)
}
