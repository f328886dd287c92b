package dashboard

import (
	"context"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// trace is the page that follows a change through actors and nodes.
type trace struct {
	Object string
	Link   string
	ID     string
	Since  time.Time
	Took   string
	Steps  []step
	Hidden int // steps omitted because of maxSteps
	Others []cell
}

// step is one span of a trace. Its bar shows the time in the mailbox and the processing time.
type step struct {
	Depth     int
	Who, What string
	Node      string
	At, Took  string
	// The offset and length of the wait, then those of the processing, in percent of the width.
	From, Waited, Begins, Works string
	Error                       string
}

const maxSteps = 200

// spans collects the matching spans from the ready nodes, sorted by start time.
func (p *Page) spans(ctx context.Context, ask *messages.ListSpans) (all []*messages.Span) {
	names := p.readyNodes()
	ctx, cancel := context.WithTimeout(ctx, 2*nodeTimeout)
	defer cancel()
	if p.restricted() {
		names = names[:1] // this agent queries the others
	}
	found := queryNodes(names, func(node string) (*messages.SpanList, error) {
		if p.restricted() {
			return messages.NewInspectionClient(p.Calls).FindSpans(ctx, ask)
		}
		return messages.NewAgentClient(p.Calls).ListSpans(onNode(ctx, node), ask)
	})
	for _, node := range names {
		for _, s := range found[node].GetSpans() {
			if s.Node == "" {
				s.Node = node
			}
			all = append(all, s)
		}
	}
	slices.SortStableFunc(all, func(a, b *messages.Span) int { return a.Begin.AsTime().Compare(b.Begin.AsTime()) })
	return all
}

func (p *Page) trace(r *http.Request) (view, error) {
	of := r.URL.Query().Get("of")
	key, ok := p.parseKey(of)
	if !ok {
		return view{}, missing{fmt.Errorf("invalid object reference %q: use KIND/NAMESPACE/NAME, such as pods/default/web", of)}
	}
	t := trace{Object: key.Name, Link: linkTo(key), ID: r.URL.Query().Get("id")}
	v := view{"trace", "Trace of " + key.Name, &t}
	wrote := p.spans(r.Context(), &messages.ListSpans{Object: key.String()})
	slices.Reverse(wrote)
	id, _ := hex.DecodeString(t.ID)
	if len(id) == 0 {
		id = lastChange(wrote)
		t.ID = hex.EncodeToString(id)
	}
	seen := map[string]bool{}
	for _, s := range wrote {
		other := hex.EncodeToString(s.Trace)
		if !seen[other] && len(t.Others) < 10 {
			seen[other] = true
			t.Others = append(t.Others, cell{Text: s.What + ", " + age(s.Begin.AsTime()) + " ago", Link: query("trace", "of", key.String(), "id", other)})
		}
	}
	if len(id) > 0 {
		t.draw(p.spans(r.Context(), &messages.ListSpans{Trace: id}))
	}
	return v, nil
}

// lastChange returns the trace ID of the latest write. It prefers writes other than status reports, which are only
// consequences.
func lastChange(wrote []*messages.Span) []byte {
	for _, s := range wrote {
		if !strings.HasPrefix(s.What, "report") {
			return s.Trace
		}
	}
	if len(wrote) > 0 {
		return wrote[0].Trace
	}
	return nil
}

// draw fills t.Steps, with each span below its parent.
func (t *trace) draw(spans []*messages.Span) {
	if len(spans) == 0 {
		return
	}
	first, last := spans[0].Begin.AsTime(), spans[0].End.AsTime()
	known, after := map[string]bool{}, map[string][]*messages.Span{}
	for _, s := range spans {
		known[string(s.Span)] = true
		if end := s.End.AsTime(); end.After(last) {
			last = end
		}
	}
	for _, s := range spans {
		parent := string(s.Parent)
		if !known[parent] || parent == string(s.Span) {
			parent = ""
		}
		after[parent] = append(after[parent], s)
	}
	whole := max(last.Sub(first), time.Microsecond)
	t.Since, t.Took = first, took(last.Sub(first))
	part := func(d time.Duration) string { return fmt.Sprintf("%.2f", 100*float64(d)/float64(whole)) }
	var below func(parent string, depth int)
	below = func(parent string, depth int) {
		next := after[parent]
		delete(after, parent) // guards against cycles
		for _, s := range next {
			if len(t.Steps) == maxSteps {
				t.Hidden++
				continue
			}
			begin, waited := s.Begin.AsTime().Sub(first), s.Waited.AsDuration()
			one := step{
				Depth: min(depth, 6), Who: s.Who, What: s.What, Node: s.Node, At: took(begin), Took: took(s.End.AsTime().Sub(s.Begin.AsTime())), Error: s.Error,
				From: part(begin), Waited: part(waited), Begins: part(begin + waited), Works: part(max(s.End.AsTime().Sub(s.Begin.AsTime())-waited, whole/300)),
			}
			if s.Why != "" {
				one.What += " by " + s.Why
			}
			if n := len(s.Objects); n > 0 {
				one.What += " " + strings.Join(s.Objects[:min(n, 2)], ", ")
				if n > 2 {
					one.What += fmt.Sprintf(" and %d more", n-2)
				}
			}
			t.Steps = append(t.Steps, one)
			below(string(s.Span), depth+1)
		}
	}
	below("", 0)
}

// traceLink returns the URL of an object's trace page.
func traceLink(k api.Key) string { return query("trace", "of", k.String()) }
