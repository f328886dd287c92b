package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/kubernetes/pkg/printers"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/storage"
)

// list is the page of all objects of a kind that match a search.
type list struct {
	Search string
	Sort   string
	Hint   string // what can be searched for
	Table  table
	Pages  pages
	Below  []table

	Namespace string // the selected one, which the filter keeps
}

// list builds the list page of a resource. Kinds without a page of their own get the columns of "troupe get".
func (p *Page) list(r *http.Request, resource string) (view, error) {
	k := p.Hub.KindFor(resource)
	if k == nil {
		return view{}, notFound{fmt.Errorf("%q is neither a dashboard page nor a resource type", resource)}
	}
	switch resource {
	case podResource:
		return p.listPods(r), nil
	case nodeResource:
		return p.listNodes(r), nil
	case eventResource:
		return p.listEvents(r), nil
	case serviceResource:
		return p.services().page(p, r, k), nil
	case ingressResource:
		return p.ingresses().page(p, r, k), nil
	case api.Claims:
		return p.claims().page(p, r, k), nil
	case jobResource:
		return p.jobs().page(p, r, k), nil
	case cronJobResource:
		return cronJobs().page(p, r, k), nil
	case "deployments.apps", "statefulsets.apps", "daemonsets.apps", replicaSetResource, "replicationcontrollers":
		return p.workloads().page(p, r, k), nil
	}
	params := r.URL.Query()
	search := p.parseSearch(params.Get("q"))
	if !k.Namespaced {
		search.namespace = ""
	}
	var records []*journal.Record
	for _, r := range p.Hub.List(resource, search.namespace) {
		if matches(search.words, r.Key.Namespace+"/"+r.Key.Name) && search.recordMatchesLabels(r) {
			records = append(records, r)
		}
	}
	shown, pages := paginate(resource, params, records)
	t, err := p.genericTable(r.Context(), k, journal.DecodeAllOrSkip[api.Object](shown))
	return view{"list", plural(k), list{Search: params.Get("q"), Hint: "name, ns:NAMESPACE or label=value", Table: t, Pages: pages}}, err
}

// listing describes the list of a kind. Every such list starts with the name and the state, and
// ends with the age and a link to the app map.
type listing[T api.Object] struct {
	name       string // of the page, unless it is the resource
	columns    []column
	cells      func(ctx context.Context, shown []T) [][]cell // for columns, by object
	searchable func(T) []string                              // besides the name and the status
	hint       string                                        // tells the user which fields searchable returns
}

// page filters, sorts and paginates the objects of kind k according to the request.
func (l listing[T]) page(p *Page, r *http.Request, k *api.Kind) view {
	params, resource := r.URL.Query(), k.GroupResource().String()
	search := p.parseSearch(params.Get("q"))
	found := slices.DeleteFunc(journal.DecodeAllOrSkip[T](p.Hub.List(resource, search.namespace)), func(o T) bool {
		if !search.matchesLabels(o) {
			return true
		}
		if len(search.words) == 0 {
			return false
		}
		texts := append(l.searchable(o), o.GetNamespace()+"/"+o.GetName(), searchablePhase(o))
		return !matches(search.words, texts...)
	})
	t := table{
		Caption: plural(k), Empty: noneFound(plural(k), params.Get("q")),
		Columns: slices.Concat([]column{{Name: "Name", Sort: "name"}, {Name: "State", Class: "status"}}, l.columns, []column{{Name: "Age", Sort: "age", Class: "number"}, appColumn}),
	}
	sortRows(params, t.Columns, found, map[string]func(a, b T) int{
		"name": compareBy(T.GetName),
		"age":  func(a, b T) int { return b.GetCreationTimestamp().Compare(a.GetCreationTimestamp().Time) },
	})
	shown, pages := paginate(cmp.Or(l.name, resource), params, found)
	states := statesOf(r.Context(), p, shown)
	cells := l.cells(r.Context(), shown)
	for i, o := range shown {
		t.Rows = append(t.Rows, slices.Concat([]cell{nameCell(o), stateCell(states[i])}, cells[i], []cell{{Text: age(o.GetCreationTimestamp().Time)}, appCell(o)}))
	}
	return view{"list", t.Caption, list{Search: params.Get("q"), Sort: params.Get("sort"), Hint: "name, " + l.hint + ", ns:NAMESPACE or label=value", Table: t, Pages: pages}}
}

// searchablePhase returns the status word that a search can match. It leaves out words such as Ready, because the
// row shows Stuck instead if "troupe why" finds a problem.
func searchablePhase(o api.Object) string {
	if phase := phaseOf(o); phase.Level != levelGood {
		return phase.Word
	}
	return ""
}

// noneFound is the text of an empty list.
func noneFound(what, search string) string {
	if search == "" {
		return "No " + what + "."
	}
	return "No matching " + what + "."
}

func nameCell(o api.Object) cell {
	return cell{Text: o.GetName(), Link: linkTo(api.KeyOf(o)), More: o.GetNamespace()}
}

// maxCauseInRow keeps a row readable if its cause quotes a very long command or log line. The object's page has the rest.
const maxCauseInRow = 500 // characters

func stateCell(s state) cell { return cell{State: &s, More: abbreviate(s.Why, maxCauseInRow)} }

// search is a parsed filter: words, and the values that certain fields must have.
type search struct {
	words           []string
	namespace, node string
	labels          labels.Set
}

// parseSearch parses a filter. Its ns: takes precedence over the selected namespace.
func (p *Page) parseSearch(text string) (s search) {
	s.namespace = p.namespace
	for _, w := range strings.Fields(text) {
		if v, ok := strings.CutPrefix(w, "ns:"); ok {
			s.namespace = v
		} else if v, ok := strings.CutPrefix(w, "on:"); ok {
			s.node = v
		} else if name, v, ok := strings.Cut(w, "="); ok {
			if s.labels == nil {
				s.labels = labels.Set{}
			}
			s.labels[name] = v
		} else {
			s.words = append(s.words, strings.ToLower(w))
		}
	}
	return s
}

func (s search) recordMatchesLabels(r *journal.Record) bool {
	if len(s.labels) == 0 {
		return true
	}
	o, err := r.Object()
	return err == nil && s.matchesLabels(o)
}

func (s search) matchesLabels(o api.Object) bool {
	all := o.GetLabels()
	for name, v := range s.labels {
		if has, ok := all[name]; !ok || has != v {
			return false
		}
	}
	return true
}

// genericTable returns objects of one kind in the columns of "troupe get". It adds a column for the state if
// "troupe why" reports a problem with any of them.
func (p *Page) genericTable(ctx context.Context, k *api.Kind, objects []api.Object) (table, error) {
	t := table{Caption: plural(k), Empty: "No matching objects."}
	states := statesOf(ctx, p, objects)
	withState := slices.ContainsFunc(states, func(s state) bool { return s.Why != "" })
	for i, o := range objects {
		printed, err := p.printObject(k, o)
		if err != nil {
			return t, fmt.Errorf("%s: %w", api.KeyOf(o), err)
		}
		for _, r := range printed.Rows {
			columns, row := []column{{Name: "Name"}}, []cell{nameCell(o)}
			if withState {
				columns = append(columns, column{Name: "State", Class: "status"})
				row = append(row, stateCell(states[i]))
			}
			for j, d := range printed.ColumnDefinitions {
				if j == 0 || d.Priority > 0 { // the name, and the columns of "get -o wide"
					continue
				}
				c, value := column{Name: d.Name}, cell{}
				if d.Type == "integer" {
					c.Class = "number"
				}
				if j < len(r.Cells) && r.Cells[j] != nil {
					value.Text = abbreviate(fmt.Sprint(r.Cells[j]), 100)
				}
				columns = append(columns, c)
				row = append(row, value)
			}
			if link := appCell(o); link.Link != "" {
				columns = append(columns, appColumn)
				row = append(row, link)
			}
			if t.Columns == nil {
				t.Columns = columns
			}
			t.Rows = append(t.Rows, row[:min(len(row), len(t.Columns))]) // the versions of a CRD can differ in their columns
		}
	}
	return t, nil
}

// printObject returns a table of one object.
func (p *Page) printObject(k *api.Kind, o api.Object) (*metav1.Table, error) {
	if c, ok := o.(*api.Custom); ok {
		return p.customRow(c)
	}
	if own, ok := o.(troupev1.Any); ok {
		return storage.TroupeTable{Example: own}.ConvertToTable(context.Background(), o, nil)
	}
	in, err := kubescheme.Scheme.ConvertToVersion(o, schema.GroupVersions{{Group: k.Group, Version: runtime.APIVersionInternal}})
	if err != nil {
		return nil, err
	}
	if t, err := storage.Columns.GenerateTable(in, printers.GenerateOptions{}); err == nil {
		return t, nil
	}
	return &metav1.Table{ // a kind without columns of its own, such as Role
		ColumnDefinitions: []metav1.TableColumnDefinition{{Name: "Name"}, {Name: "Age"}},
		Rows:              []metav1.TableRow{{Cells: []any{o.GetName(), age(o.GetCreationTimestamp().Time)}}},
	}, nil
}
