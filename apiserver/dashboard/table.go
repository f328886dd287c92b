package dashboard

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// table is the view of a list. On a narrow screen each row becomes a block.
type table struct {
	Caption string
	Class   string
	Columns []column
	Rows    [][]cell // the first cell names the row
	Empty   string   // shown if there are no rows
}

type column struct {
	Name  string
	Sort  string // the sort key, which sortRows turns into a link; empty: not sortable
	Order string // "ascending", "descending", or empty
	// Class is "number", "nowrap", "status" for a state with its cause, "text" for prose, "action"
	// for a link that needs no heading, or "minor" for what a narrow screen leaves out.
	Class string
}

type cell struct {
	Text  string
	Link  string
	More  string   // below the text, smaller
	Lines []string // instead of the text
	Items []cell   // instead of the text: several names
	State *state
	Bar   *bar
	Plot  *plot // instead of the bar, with its text
}

func (c cell) empty() bool { return c.Text == "" && c.Bar == nil && len(c.Items) == 0 }

// maxIndent is the greatest depth by which a row of a tree is indented.
const maxIndent = 6

// maxItems is how many names a cell or a fact lists.
const maxItems = 10

// limitedCells replaces the items beyond [maxItems] with their number.
func limitedCells[T any](items []T, toCell func(T) cell) (cells []cell) {
	for _, item := range items[:min(len(items), maxItems)] {
		cells = append(cells, toCell(item))
	}
	if n := len(items) - maxItems; n > 0 {
		cells = append(cells, cell{Text: "and " + formatInt(n) + " more"})
	}
	return cells
}

func textItems(texts []string) cell {
	return cell{Items: limitedCells(texts, func(text string) cell { return cell{Text: text} })}
}

// reference returns an object's name, with a link if the object exists and the user can read it.
func (p *Page) reference(k api.Key) cell {
	if _, ok := p.Hub.Get(k); !ok {
		return cell{Text: k.Name}
	}
	return cell{Text: k.Name, Link: linkTo(k)}
}

func (p *Page) references(keys []api.Key) []cell { return limitedCells(keys, p.reference) }

func (p *Page) nodeCell(name string) cell {
	return p.reference(api.Key{Resource: nodeResource, Name: name})
}

// unsorted removes the sort links from columns.
func unsorted(columns []column) []column {
	for i := range columns {
		columns[i].Sort = ""
	}
	return columns
}

// bar shows how much of something is used.
type bar struct {
	Share float64 // 0 to 1
	Text  string
	Level level
}

// Width returns the bar's width in percent.
func (b bar) Width() string { return strconv.FormatFloat(100*min(1, max(0, b.Share)), 'f', 1, 64) }

// usageBar returns a utilization bar, or nil if the capacity is unknown.
func usageBar(used, capacity int64, text string) *bar {
	if capacity <= 0 {
		return nil
	}
	b := &bar{Share: float64(used) / float64(capacity), Text: text, Level: levelGood}
	switch {
	case b.Share >= 0.95:
		b.Level = levelBad
	case b.Share >= 0.85:
		b.Level = levelPoor
	}
	return b
}

// cpuBar is usageBar with milder levels: a saturated CPU deserves a look, but is not a failure.
func cpuBar(used, capacity int64, text string) *bar {
	b := usageBar(used, capacity, text)
	switch {
	case b == nil:
	case b.Level == levelBad:
		b.Level = levelPoor
	default:
		b.Level = levelGood
	}
	return b
}

// linkTo returns the URL of an object's page. An extremely long name would bloat every page that lists the object,
// so it leads to the list of its kind instead.
func linkTo(k api.Key) string {
	if len(k.Name) > safetext.MaxMessage || safetext.IsShortened(k.Name) {
		return pageURL(k.Resource, "ns", k.Namespace)
	}
	return pageURL("object", "of", k.String())
}

// parseKey is the inverse of [api.Key.String].
func (p *Page) parseKey(s string) (api.Key, bool) {
	parts := strings.SplitN(s, "/", 3) // RESOURCE/NAMESPACE/NAME or RESOURCE/NAME
	k := p.Hub.Snapshot().KindFor(parts[0])
	switch {
	case k == nil, slices.Contains(parts, ""):
		return api.Key{}, false
	case k.Namespaced && len(parts) == 3:
		return k.Key(parts[1], parts[2]), true
	case !k.Namespaced && len(parts) == 2:
		return k.Key("", parts[1]), true
	}
	return api.Key{}, false
}

// pageSize is how many rows a page has.
const pageSize = 100

// pages holds a list's pagination. Before and Behind link to the previous and next page.
type pages struct {
	From, To, Of   int // rows, from 1
	Before, Behind string
}

// paginate returns the requested page of rows, and the links to its neighbours.
func paginate[T any](page string, params url.Values, all []T) ([]T, pages) {
	return paginateBy(pageSize, page, params, all)
}

// paginateBy is [paginate] with another page size.
func paginateBy[T any](pageSize int, page string, params url.Values, all []T) ([]T, pages) {
	from, _ := strconv.Atoi(params.Get("from")) // 0 if missing or invalid
	lastPageStart := max(0, (len(all)-1)/pageSize*pageSize)
	from = min(max(0, from), lastPageStart)
	to := min(len(all), from+pageSize)
	p := pages{From: min(from+1, len(all)), To: to, Of: len(all)}
	linkFrom := func(n int) string {
		v := url.Values{}
		maps.Copy(v, params)
		v.Set("from", strconv.Itoa(n))
		return page + "?" + v.Encode()
	}
	if from > 0 {
		p.Before = linkFrom(max(0, from-pageSize))
	}
	if to < len(all) {
		p.Behind = linkFrom(to)
	}
	return all[from:to], p
}

// sortRows sorts by the query parameter "sort": a column's key, prefixed with "-" for descending order. It marks
// that column and sets the columns' sort links.
func sortRows[T any](params url.Values, columns []column, rows []T, comparators map[string]func(a, b T) int) {
	name, descending := strings.CutPrefix(params.Get("sort"), "-")
	compare := comparators[name]
	for i := range columns {
		c := &columns[i]
		if c.Sort == "" {
			continue
		}
		next := c.Sort // the order after a click on the column
		if compare != nil && name == c.Sort {
			c.Order = "ascending"
			if descending {
				c.Order = "descending"
			} else {
				next = "-" + next
			}
		} else if strings.Contains(c.Class, "number") { // numbers sort descending first
			next = "-" + next
		}
		v := url.Values{}
		maps.Copy(v, params)
		v.Del("from")
		v.Set("sort", next)
		c.Sort = "?" + v.Encode()
	}
	if compare == nil {
		return
	}
	slices.SortStableFunc(rows, func(a, b T) int {
		if descending {
			return compare(b, a)
		}
		return compare(a, b)
	})
}

// matches reports whether every search word occurs in one of the texts.
func matches(words []string, texts ...string) bool {
	for _, w := range words {
		if !slices.ContainsFunc(texts, func(s string) bool { return strings.Contains(strings.ToLower(s), w) }) {
			return false
		}
	}
	return true
}

func searchWords(search string) []string { return strings.Fields(strings.ToLower(search)) }

func compareBy[T any, N cmp.Ordered](key func(T) N) func(a, b T) int {
	return func(a, b T) int { return cmp.Compare(key(a), key(b)) }
}
