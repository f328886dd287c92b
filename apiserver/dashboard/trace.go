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
	"github.com/troupe-sh/troupe/api/timeline"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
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
	Hidden int    // steps omitted because of maxSteps
	Others []cell // links to the object's recent traces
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
func (p *Page) spans(ctx context.Context, req *messages.ListSpans) (all []*messages.Span) {
	names := p.readyNodes()
	ctx, cancel := context.WithTimeout(ctx, 2*nodeTimeout)
	defer cancel()
	// For a user who is not a cluster administrator, use FindSpans, which removes what that user cannot read.
	if p.restricted() {
		names = names[:1] // only the local node, whose FindSpans queries the others
	}
	found := queryNodes(names, func(node string) (*messages.SpanList, error) {
		if p.restricted() {
			return messages.NewInspectionClient(p.Calls).FindSpans(ctx, req)
		}
		return messages.NewAgentClient(p.Calls).ListSpans(onNode(ctx, node), req)
	})
	for _, node := range names {
		for _, s := range found[node].GetSpans() {
			if s.Node == "" {
				s.Node = node
			}
			all = append(all, s)
		}
	}
	slices.SortStableFunc(all, earliestFirst)
	return all
}

// trace builds the page of the trace in the parameter "id", or else of the last change to the object in "of".
func (p *Page) trace(r *http.Request) (view, error) {
	ref := r.URL.Query().Get("of")
	key, ok := p.parseKey(ref)
	if !ok {
		return view{}, notFound{fmt.Errorf("invalid object reference %q: use KIND/NAMESPACE/NAME, such as pods/default/web", ref)}
	}
	t := trace{Object: key.Name, Link: linkTo(key), ID: r.URL.Query().Get("id")}
	v := view{"trace", "Trace of " + key.Name, &t}
	writes := p.spans(r.Context(), &messages.ListSpans{Object: key.String()})
	slices.Reverse(writes)          // newest first
	id, _ := hex.DecodeString(t.ID) // a malformed ID matches no trace, or counts as missing
	seen := map[string]bool{}
	for _, s := range writes {
		other := hex.EncodeToString(s.Trace)
		if !seen[other] && len(t.Others) < 10 {
			seen[other] = true
			t.Others = append(t.Others, cell{Text: s.What + ", " + age(s.Begin.AsTime()) + " ago", Link: pageURL("trace", "of", key.String(), "id", other)})
		}
	}
	mask := masking.For(p.Hub.view, key)
	if len(id) > 0 {
		t.layOutSteps(p.spans(r.Context(), &messages.ListSpans{Trace: id}), mask)
		return v, nil
	}
	spans, omitted, err := timeline.LastChange(r.Context(), writes, func(ctx context.Context, id []byte) ([]*messages.Span, error) {
		return p.spans(ctx, &messages.ListSpans{Trace: id}), nil
	})
	t.ID, t.Hidden = "", omitted // each trace has at least one step
	if len(spans) > 0 {
		t.ID = hex.EncodeToString(spans[0].Trace)
	}
	slices.SortStableFunc(spans, earliestFirst)
	t.layOutSteps(spans, mask)
	return v, err
}

func earliestFirst(a, b *messages.Span) int { return a.Begin.AsTime().Compare(b.Begin.AsTime()) }

// layOutSteps fills t.Steps, with each span below its parent.
func (t *trace) layOutSteps(spans []*messages.Span, mask masking.Filter) {
	if len(spans) == 0 {
		return
	}
	first, last := spans[0].Begin.AsTime(), spans[0].End.AsTime()
	inTrace, children := map[string]bool{}, map[string][]*messages.Span{}
	for _, s := range spans {
		inTrace[string(s.Span)] = true
		if end := s.End.AsTime(); end.After(last) {
			last = end
		}
	}
	for _, s := range spans {
		parent := string(s.Parent)
		if !inTrace[parent] || parent == string(s.Span) {
			parent = "" // a root
		}
		children[parent] = append(children[parent], s)
	}
	total := max(last.Sub(first), time.Microsecond)
	t.Since, t.Took = first, formatDuration(last.Sub(first))
	percent := func(d time.Duration) string { return fmt.Sprintf("%.2f", 100*float64(d)/float64(total)) }
	var addChildren func(parent string, depth int)
	addChildren = func(parent string, depth int) {
		next := children[parent]
		delete(children, parent) // guards against cycles
		for _, s := range next {
			if len(t.Steps) == maxSteps {
				t.Hidden++
				continue
			}
			begin := s.Begin.AsTime().Sub(first)
			took := s.End.AsTime().Sub(s.Begin.AsTime())
			waited := s.Waited.AsDuration()
			worked := max(took-waited, total/300) // wide enough to be visible
			row := step{
				Depth: min(depth, maxIndent), Who: s.Who, What: s.What, Node: s.Node, At: formatDuration(begin), Took: formatDuration(took), Error: mask.Text(s.Error),
				From: percent(begin), Waited: percent(waited), Begins: percent(begin + waited), Works: percent(worked),
			}
			if s.Why != "" {
				row.What += " by " + s.Why
			}
			if n := len(s.Objects); n > 0 {
				row.What += " " + strings.Join(s.Objects[:min(n, 2)], ", ")
				if n > 2 {
					row.What += fmt.Sprintf(" and %d more", n-2)
				}
			}
			t.Steps = append(t.Steps, row)
			addChildren(string(s.Span), depth+1)
		}
	}
	addChildren("", 0)
}

// traceLink returns the URL of an object's trace page.
func traceLink(k api.Key) string { return pageURL("trace", "of", k.String()) }
