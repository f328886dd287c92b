//go:build integration

package dashboard_test

import (
	"fmt"
	"net/http/httptest"
	"testing"

	"github.com/troupe-sh/troupe/apiserver/dashboard"
)

// The map of tangledWorld (app_test.go) has 8 boxes: an Ingress, three tiers of a Service and a Deployment, and a
// Service of another namespace. One pod crashes with the log line "out of stock". browse (browser_test.go) starts
// Chromium, and b.until waits for a script to be true.
func TestTheAppMapInABrowser(t *testing.T) {
	w := tangledWorld(t)
	s := httptest.NewServer(as(admin, w.page))
	defer s.Close()
	b := browse(t)
	b.call("Page.addScriptToEvaluateOnNewDocument", map[string]any{"source": `
		window.violations = [];
		addEventListener('securitypolicyviolation', e => violations.push(e.violatedDirective));
		window.visible = selector => [...document.querySelectorAll(selector)].filter(e => e.getBoundingClientRect().width > 0)`}, nil)
	b.open(s.URL + dashboard.Path + storeMap)
	for _, width := range []int{1280, 800, 390, 320} {
		for _, dark := range []bool{false, true} {
			b.size(width, 1400, dark)
			b.picture(fmt.Sprintf("app-%d-%t", width, dark))
		}
		for want, script := range map[string]string{
			"no horizontal scrolling": fmt.Sprint("document.documentElement.scrollWidth == ", width),
			"each box once":           "visible('.box').length == 8",
			"legible boxes":           "visible('.box').every(box => box.getBoundingClientRect().width > 200)",
			"no overflowing box":      "visible('.box').every(box => box.scrollHeight <= box.clientHeight && box.scrollWidth <= box.clientWidth)",
			"dashed failing arrows":   "getComputedStyle(document.querySelector('.failing .shaft')).strokeDasharray != 'none'",
			"no policy violation":     "violations.length == 0",
		} {
			if b.eval(script) != "true" {
				t.Errorf("at a width of %d, want %s", width, want)
			}
		}
	}

	// A refresh redraws the map, and keeps the focus on the link to the log. The new tier search (1 replica, no crash),
	// which front now uses, adds two boxes.
	b.eval("visible('.broken a')[0].focus()")
	w.addTier("search", 1, "")
	w.addTier("front", 2, "", "search")
	b.until("visible('.box').length == 10")
	b.press("Enter")
	b.until("document.querySelector('.log')?.textContent.includes('out of stock')")
}
