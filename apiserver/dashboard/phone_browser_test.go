//go:build integration

package dashboard_test

import (
	"fmt"
	"maps"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/apiserver/dashboard"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// overflowing opens everything that is folded, and lists the page and the tables if they scroll sideways.
const overflowing = `document.querySelectorAll('details').forEach(d => d.open = true);
	[...document.querySelectorAll('html, .table')].filter(e => e.scrollWidth > Math.min(e.clientWidth, %d)).map(e => e.tagName + ' ' + e.scrollWidth).join()`

// The test follows all links of busyWorld (world_test.go), and opens one page of each sort: that with the longest URL.
// An app and an actor have names and errors that are too long for one line.
func TestNoPageOverflowsOnAPhone(t *testing.T) {
	w := busyWorld(t)
	long := strings.Repeat("recommendations", 4)
	w.addTier(long, 1, "panic: "+long+long+"\n")
	w.addStore(long)
	w.actors["n1"] = append(w.actors["n1"], &messages.Actor{Path: "node/pods/" + long, Kind: "node/pods/*", State: "Failed", Restarts: 3, LastFailure: long})
	pages := map[string]string{"sign-in": "sign-in", "find": "find?q=e", "actor search": "actors?q=pods"}
	for _, path := range slices.Sorted(maps.Keys(w.crawl(admin))) {
		u := must.Get(url.Parse(path))(t)
		resource, _, _ := strings.Cut(u.Query().Get("of"), "/")
		if u.Path != "object" { // only an object's own page differs by its kind
			resource = ""
		}
		sort := fmt.Sprint(u.Path, resource, u.Query().Has("at"))
		isAsset := slices.Contains([]string{"style.css", "mark.svg"}, path)
		if !isAsset && len(path) >= len(pages[sort]) {
			pages[sort] = path
		}
	}
	s := httptest.NewServer(as(admin, w.page))
	defer s.Close()
	b := browse(t)
	for _, path := range pages {
		b.open(s.URL + dashboard.Path + path)
		for _, width := range []int{390, 320} {
			b.size(width, 844, false)
			if wide := b.eval(fmt.Sprintf(overflowing, width)); wide != "" {
				t.Errorf("%q overflows a width of %d: %s", path, width, wide)
			}
		}
	}
}
