package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
	"github.com/troupe-sh/troupe/messages"
)

const (
	maxChanges  = 30   // on an object's own page
	changesRead = 1000 // per request, before filtering
	maxReads    = 10   // requests to fill one page
	maxFields   = 5    // of one change
)

// changes is the view of the change history, newest first.
type changes struct {
	Table  table
	Notes  []string // where the history begins or has gaps
	Search string
	Hint   string // what can be searched for
	All    bool   // include controllers' changes and status updates
	More   string // the cursor for older changes; listChanges turns it into a link
	Status string // the link that toggles All

	Namespace string // the selected one, which the filter keeps
}

// readChanges queries the history. Unless all is set, it omits status updates and, in a list of several objects,
// controllers' changes, which would drown out the rest.
func (p *Page) readChanges(ctx context.Context, req *messages.ListChanges, all bool, search []string, maxRows int) (changes, error) {
	ctx, cancel := context.WithTimeout(ctx, 4*nodeTimeout)
	defer cancel()
	single := req.Key.GetName() != ""
	c := changes{All: all, Table: table{Caption: "History", Empty: "No recorded changes.", Columns: []column{{Name: "Time", Class: "nowrap"}, {Name: "Author", Class: "text"}, {Name: "Change", Class: "text"}}}}
	if !single {
		c.Table.Columns = slices.Insert(c.Table.Columns, 0, column{Name: "Object"})
	}
	for range maxReads {
		req.Limit = changesRead
		l, err := messages.NewHistoryClient(p.Calls).ListChanges(ctx, req)
		if err != nil && req.Before > 0 && len(c.Table.Rows) > 0 {
			break // show the rows so far, with a link to the rest
		}
		if err != nil {
			return c, err
		}
		p.addChanges(&c, l, single, search, maxRows)
		// c.More is the cursor of the next older page, or empty at the start of the history.
		req.Before, _ = strconv.ParseUint(c.More, 10, 64)
		if req.Before == 0 || len(c.Table.Rows) == maxRows {
			break
		}
	}
	return c, nil
}

// addChanges appends the matching changes of l to c, up to limit rows.
func (p *Page) addChanges(c *changes, l *messages.ChangeList, single bool, search []string, limit int) {
	// A search reads thousands of changes, so only those that it shows are masked.
	unmasked := func(_, value string) string { return value }
	before := l.Before
	for _, change := range l.Changes {
		if !c.All && !single && byController(change) {
			continue
		}
		who, lines := author(change.Author), changedFields(change, c.All, unmasked)
		if len(lines) == 0 || !matches(search, change.Key.GetNamespace()+"/"+change.Key.GetName(), change.Key.GetResource(), who, strings.Join(lines, " ")) {
			continue
		}
		if len(c.Table.Rows) == limit {
			before = change.Version + 1 // so that the next page starts with this change
			break
		}
		k := api.Key{Resource: change.Key.GetResource(), Namespace: change.Key.GetNamespace(), Name: change.Key.GetName()}
		lines = changedFields(change, c.All, masking.For(p.Hub.view, k).Change)
		if n := len(lines); n > maxFields {
			lines = append(lines[:maxFields], fmt.Sprintf("and %d more", n-maxFields))
		}
		row := []cell{timeCell(change.Time.AsTime()), {Text: who}, {Lines: lines}}
		if !single {
			objectCell := cell{Text: k.Name, More: k.Resource}
			if p.Hub.Snapshot().KindFor(k.Resource) != nil {
				objectCell.Link, objectCell.More = linkTo(k), p.kindAndNamespace(k)
			}
			row = slices.Insert(row, 0, objectCell)
		}
		c.Table.Rows = append(c.Table.Rows, row)
	}
	c.More = ""
	if before > 0 {
		c.More = strconv.FormatUint(before, 10)
	}
	c.Notes = nil
	for _, g := range l.Gaps {
		c.Notes = append(c.Notes, fmt.Sprintf("Individual changes between %s and %s were not recorded: %s", formatTime(g.Since.AsTime()), formatTime(g.Until.AsTime()), g.Reason))
	}
	if l.Begins != nil {
		c.Notes = append(c.Notes, "The history begins "+formatTime(l.Begins.AsTime())+".")
	}
}

// byController reports whether an actor or an embedded Kubernetes controller made a change.
func byController(m *messages.PastChange) bool {
	user := m.Author.GetUser()
	return user == "" || strings.HasPrefix(user, "system:serviceaccount:kube-system:") || m.Key.GetResource() == eventResource
}

func formatTime(t time.Time) string { return t.UTC().Format("Jan 2 15:04 UTC") }

// author returns a short description of a change's author.
func author(a *messages.Author) string {
	who := cmp.Or(a.GetUser(), a.GetActor(), "unknown")
	if by := a.GetClient(); by != "" && a.GetUser() != "" {
		who += " (" + abbreviate(by, 40) + ")"
	}
	if a.GetActor() != "" && a.GetNode() != "" {
		who += " on " + a.GetNode()
	}
	return who
}

// changedFields returns a line for each changed field. Unless all is set, it omits status, managedFields and
// generation.
func changedFields(m *messages.PastChange, all bool, mask func(path, value string) string) (lines []string) {
	switch m.Verb {
	case messages.PastVerb_PAST_VERB_CREATED:
		return []string{"created"}
	case messages.PastVerb_PAST_VERB_DELETED:
		return []string{"deleted"}
	}
	for _, f := range m.Fields {
		isBookkeeping := strings.HasPrefix(f.Path, "status") || strings.HasPrefix(f.Path, "metadata.managedFields") || f.Path == "metadata.generation"
		if !all && isBookkeeping {
			continue
		}
		before, after := mask(f.Path, f.GetOld()), mask(f.Path, f.GetNew())
		line := f.Path + " "
		switch {
		case f.Secret:
			line += "changed (secret)"
		case f.Old == nil:
			line += "= " + abbreviate(after, 120)
		case f.New == nil:
			line += "removed, was " + abbreviate(before, 120)
		default:
			line += abbreviate(before, 80) + " → " + abbreviate(after, 80)
		}
		lines = append(lines, line)
	}
	return lines
}

// listChanges builds the history page for all objects.
func (p *Page) listChanges(r *http.Request) (view, error) {
	params := r.URL.Query()
	s := p.parseSearch(params.Get("q"))
	before, _ := strconv.ParseUint(params.Get("before"), 10, 64) // 0 selects the latest changes
	all := params.Get("all") != ""
	c, err := p.readChanges(r.Context(), &messages.ListChanges{Key: &messages.ObjectKey{Namespace: s.namespace}, Before: before}, all, s.words, pageSize)
	if err != nil {
		c.Notes = []string{"The history is unavailable: " + status.Convert(err).Message()}
	}
	c.Table.Caption = "Changes"
	c.Namespace = p.namespace
	c.Search = params.Get("q")
	c.Hint = "name, author, field or ns:NAMESPACE"
	if c.More != "" {
		c.More = pageURL("changes", "ns", p.namespace, "q", c.Search, "all", params.Get("all"), "before", c.More)
	}
	c.Status = pageURL("changes", "ns", p.namespace, "q", c.Search, "all", "yes")
	if all {
		c.Status = pageURL("changes", "ns", p.namespace, "q", c.Search)
	}
	return view{"changes", "Changes", c}, nil
}
