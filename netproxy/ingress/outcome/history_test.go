package outcome_test

import (
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// Judge decides from a routing rule's requests of the last ten minutes whether the rule is broken, and must not be
// misled by scanners, logins or impatient visitors. A problem needs three failures. Server errors are a warning from
// 20% of the requests and an error from 50%, and a reported problem lasts down to 10%. Hangs, failed uploads and
// missing assets must also last for 20 seconds. Rejections count only while nothing succeeds, and the root of a site
// that has never worked needs five. Failures that may be intended are only Info.
func TestJudge(t *testing.T) {
	// Each character of a script is one of these requests, or an action: "?" judges, "m" lets a minute pass, "w" starts
	// a request that keeps waiting, and "s" is a scanner's 404 for a new path. A sample without Kind is a success. Path
	// identifies a URL, Entry marks a GET of the rule's own path, and Noise a path that scanners try everywhere.
	// FromPage means that a web page has made the request, and an Asset is a script or a style sheet.
	samples := map[rune]outcome.Sample{
		'.': {}, ',': {Path: 1},
		'5': {Kind: outcome.ServerError, Status: 500},
		'4': {Kind: outcome.Rejected, Status: 404, Entry: true},
		'f': {Kind: outcome.Rejected, Status: 404, Path: 1},
		'b': {Kind: outcome.Rejected, Status: 400, Entry: true},
		'i': {Kind: outcome.InternalRedirect, Status: 302, Request: "GET / (302)"},
		'h': {Kind: outcome.Rejected, Status: 403, Entry: true, HTML: true},
		'q': {HasQuery: true},
		'Q': {Kind: outcome.Rejected, Status: 404, Entry: true, HasQuery: true},
		'k': {HasCredentials: true},
		'u': {Kind: outcome.Rejected, Status: 401, Entry: true, HasCredentials: true},
		'l': {Status: 401, Request: "GET / (401)"},
		'n': {Kind: outcome.ServerError, Status: 500, Path: 2, Noise: true},
		'd': {Kind: outcome.Denied, Status: 403, Entry: true},
		't': {Kind: outcome.TooLarge, Status: 413, Path: 1},
		'a': {Kind: outcome.Abandoned, Latency: 5 * time.Second},
		'_': {Latency: 50 * time.Second},
		'r': {Kind: outcome.RateLimited, Status: 429},
		'c': {Method: outcome.Asset, Path: 3},
		'j': {Method: outcome.Asset, Path: 4},
		'o': {Method: outcome.Asset, Path: 5},
		'C': {Kind: outcome.Rejected, Status: 404, Method: outcome.Asset, Path: 3, FromPage: true, Request: "GET /a.css (404)"},
		'J': {Kind: outcome.Rejected, Status: 404, Method: outcome.Asset, Path: 4, FromPage: true, Request: "GET /a.js (404)"},
		'X': {Kind: outcome.Rejected, Status: 404, Method: outcome.Asset, Path: 3, Request: "GET /a.css (404)"},
		'Y': {Kind: outcome.Rejected, Status: 404, Method: outcome.Asset, Path: 4, Request: "GET /a.js (404)"},
		'P': {Kind: outcome.Rejected, Status: 403, Path: 6, FromPage: true, Request: "POST /login (403)"},
		'p': {Path: 6},
		'L': {Kind: outcome.ServerError, Status: 500, Path: 6, FromPage: true, Request: "POST /login (500)"},
		'A': {Kind: outcome.ServerError, Status: 500, Path: 6, Request: "POST /login (500)"},
	}
	times := strings.Repeat
	busy := times(".", 200) + "m" // displaces all samples
	// path is the rule's path. want has one character for each "?": Info, Warning, Error, or "-" for no finding.
	for _, c := range []struct{ name, path, script, want string }{
		// One or two errors are Info until the next success. A problem is over once a failed path works again, and the
		// successes since would have a chance below 0.1% at the earlier failure rate. One success is enough for that
		// after nothing but failures.
		{"one error", "/", "...5?.?", "I-"},
		{"a few errors last for a while", "/", "555mm?mmmmmmmmm?", "E-"},
		{"the path works again", "/", "55555?.?", "E-"},
		{"one error after a recovery", "/", times("5", 16) + "m?.....?5?.?", "E-I-"},
		{"a relapse", "/", times("5", 16) + "?.....?5?5?5?", "E-IIE"},
		{"intermittent errors after an outage", "/", "55555?..?5..5..5?..?5?", "E-EEE"},
		{"every other request fails", "/", "5.5.5?", "E"},
		{"one success during an outage", "/", "55555?.5?", "EE"},
		{"only another path works", "/", "55555,,,?", "E"},
		{"one of three pods", "/", times("5..", 90) + "?" + times(".", 20) + "?", "W-"},
		{"rare errors", "/", times(times(".", 30)+"5", 20) + "?", "-"},
		{"no flapping at the threshold", "/", times("5......", 20) + "?" + times("5...", 30) + "?" + times("5......", 20) + "?", "-WW"},
		// Before any success, rejections are a Warning if repeated ones are at least half of all requests. After a
		// success, they are an Error if the rule's own path, or most requests that used to work, now fail. These may be
		// intended: a non-HTML 404 at the root, a default backend's 403, a denied source, and credentials that are
		// rejected after a success.
		{"a missing rewrite", "/app", "444?.?", "W-"},
		{"nothing at the root", "/", "444?", "I"},
		{"a scanner on an unused site", "/app", "4ssssss?", "-"},
		{"a scanner on a quiet site", "/app", "." + times("s", 200) + "?", "-"},
		{"a scanner tries queries at the root", "/", ".qQmQmQ?", "I"},
		{"a missing icon", "/", ".fffff?", "-"},
		{"a rejected host", "/", ".bbb?", "E"},
		{"only internal redirects", "/", "ii?i?.?", "IW-"},
		{"internal redirects of one path", "/", ",iii?", "I"},
		{"nothing at an API's root", "/", times("4m", 9) + "?", "I"},
		{"only an error page", "/", "hhh?hh?.?", "IW-"},
		{"an error page at the root of a working site", "/", ",hhhhhh?", "I"},
		{"scanners that also try the root", "/", times("hsss", 9) + "?", "-"},
		{"a default backend", "", "hhhhhh?", "I"},
		{"the only page is gone", "/", ",fff?mf?", "-E"},
		{"one page was removed", "/", ".,fmfmf?", "-"},
		{"a login", "/", times("lum", 9) + "?", "I"},
		{"no password works", "/", "uuuuu?", "W"},
		{"an expired token", "/", "k" + times("um", 9) + "?", "I"},
		{"only outsiders", "/", times("dm", 9) + "?", "I"},
		{"a scanner provokes errors", "/", ".nmnmnmn?", "-"},
		// An exceeded limit is a Warning only for uploads to a path that has never worked.
		{"one upload with retries", "/", ".ttt?", "I"},
		{"no upload fits", "/", ".tm.tm.t?", "W"},
		{"smaller uploads fit", "/", ",tmtmt?", "I"},
		// A hang needs 60% of the requests to be unanswered. After any success, a wait counts only beyond twice the
		// request's slowest response, and only if that request has worked three times or no other has worked.
		{"a hang", "/", "...aama?.?", "E-"},
		{"a hang from the start", "/", "aama?", "E"},
		{"a hang after many samples", "/", "5" + times(".", 90) + "aama?", "E"},
		{"most requests hang", "/", times(".aaam", 5) + ".?", "E"},
		{"requests that still hang", "/", "...mwww?m?.?", "-E-"},
		{"an impatient visitor", "/", "...aaa?", "-"},
		{"a few visitors leave", "/", times("..am", 9) + "?", "-"},
		{"long polls", "/", "..._amamamwwwm?", "-"},
		{"long polls without news", "/", ",.amamamwwwm?", "-"},
		// A Warning needs two assets that the site's pages each request three times, after the last asset that worked.
		// If any asset has ever worked, only those that used to work count. Other repeated failures with a Request are
		// Info.
		{"assets are no longer served", "/", ".cj" + times(".CJm", 3) + "?.cj?", "W-"},
		{"assets were never served", "/", times(".CJm", 3) + "?", "W"},
		{"assets fail briefly", "/", times(".CJ", 9) + "?", "I"},
		{"one asset is missing", "/", ".cj" + times(".Cm", 9) + "?", "I"},
		{"dead links beside cached assets", "/", ".o" + times(".CJm", 9) + "?", "I"},
		{"old pages request replaced assets", "/", ".cj" + times(".oCJm", 9) + "?", "I"},
		{"a rare page lacks its assets", "/", times(times(".", 20)+"CJm", 4) + "?", "I"},
		{"a crawler requests old assets", "/", ".cj" + times(".XYm", 9) + "?", "I"},
		{"wrong passwords or spam", "/", times(".Pm", 9) + "?", "I"},
		{"a rate limit", "/", "rrrrrr?", "I"},
		// A path that returns only 5xx is a Warning at any share: after three requests of users, or ten of others.
		// "S" is a scan of eight fixed paths, and "Z" one of a hundred new paths. All of them get status 500.
		{"every login fails", "/", times("........Lm", 3) + "?p?", "W-"},
		{"every login fails on a busy site", "/", times("L"+busy+"?", 3) + times("m", 10) + "?", "--W-"},
		{"some logins work", "/", times("LLp"+busy, 9) + "?", "-"},
		{"one visitor retries a login", "/", "LLLL" + busy + "?", "-"},
		{"logins fail far apart", "/", times("L"+times("m", 10), 2) + "mL" + busy + "?", "-"},
		{"a path that used to work", "/", "p" + times("A"+busy, 3) + "?", "W"},
		{"a webhook that has never worked", "/", times("A"+busy, 9) + "?SA" + busy + "?", "-W"},
		{"a scanner repeats a well-known path", "/", times("n"+busy, 20) + "?", "-"},
		{"a scanner repeats its list", "/", times("S"+busy, 20) + "?", "-"},
		// Scanners look the same if the app fails their unknown paths, but this outage must not be missed.
		{"an API fails for every ID while its health check works", "/", ".S.?", "E"},
		{"scans do not hide a broken login", "/", times("LZ"+busy, 3) + "?", "W"},
	} {
		var h outcome.History
		now, got := time.Unix(1e9, 0), ""
		for i, step := range c.script {
			switch s := samples[step]; step {
			case 'm':
				now = now.Add(time.Minute)
			case 'w':
				h.Begin(outcome.Sample{At: now}, "GET", "/")
			case 's':
				h.Add(outcome.Sample{At: now, Kind: outcome.Rejected, Status: 404, Path: uint64(i)})
			case 'S':
				failPaths(&h, now, 100, 8)
			case 'Z':
				failPaths(&h, now, 100*i, 100)
			case '?':
				// The rule has a host name (true), and no sample is from a replaced endpoint.
				if f, _ := h.Judge(table.Route{Path: c.path}, true, now, func(outcome.Sample) bool { return true }); f != nil {
					got += string("IWE"[f.Severity])
				} else {
					got += "-"
				}
			default:
				s.At = now
				h.Add(s)
			}
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

// The proxy calls Forget when the authentication server responds again, for any path.
func TestForgetClearsAFailingPath(t *testing.T) {
	var h outcome.History
	now := time.Unix(1e9, 0)
	for range 3 {
		now = now.Add(time.Minute)
		h.Add(outcome.Sample{At: now, Kind: outcome.AuthFailed, Status: 500, HasCredentials: true})
	}
	h.Forget(outcome.AuthFailed)
	if f, _ := h.Judge(table.Route{}, true, now, func(outcome.Sample) bool { return true }); f != nil {
		t.Errorf("got %+v, want no finding", f)
	}
}

func failPaths(h *outcome.History, at time.Time, first, count int) {
	for i := range count {
		h.Add(outcome.Sample{At: at, Kind: outcome.ServerError, Status: 500, Path: uint64(first + i)})
	}
}
