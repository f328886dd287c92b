//go:build integration

package dashboard_test

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/apiserver/dashboard"
	"github.com/troupe-sh/troupe/messages"
)

// browser is Chromium with one page, controlled through its DevTools pipe. It can reach only loopback.
type browser struct {
	t       *testing.T
	to      *os.File
	from    *bufio.Reader
	session string
	last    int
}

// answer is a DevTools response or event.
type answer struct {
	ID     int             `json:"id"`
	Method string          `json:"method"`
	Result json.RawMessage `json:"result"`
	Error  *struct{ Message string }
}

func browse(t *testing.T) *browser {
	t.Helper()
	in, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	from, out, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
		"--disable-component-update", "--disable-sync", "--disable-dev-shm-usage", "--hide-scrollbars", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--no-proxy-server",
		"--user-data-dir="+t.TempDir(), "--remote-debugging-pipe", "about:blank")
	cmd.ExtraFiles = []*os.File{in, out}
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v: \"apt-get install chromium\" brings it", err)
	}
	_ = in.Close()
	_ = out.Close()
	b := &browser{t: t, to: to, from: bufio.NewReader(from)}
	t.Cleanup(func() {
		b.call("Browser.close", nil, nil)
		_ = to.Close()
		_ = cmd.Wait()
		_ = from.Close()
	})
	var target struct{ TargetID, SessionID string }
	b.call("Target.createTarget", map[string]any{"url": "about:blank"}, &target)
	b.call("Target.attachToTarget", map[string]any{"targetId": target.TargetID, "flatten": true}, &target)
	b.session = target.SessionID
	b.call("Page.enable", nil, nil)
	return b
}

// call invokes a DevTools method, which must succeed.
func (b *browser) call(method string, params, result any) {
	b.t.Helper()
	if err := b.tryCall(method, params, result); err != nil {
		b.t.Fatalf("%s: %v", method, err)
	}
}

// tryCall returns the error of a DevTools method. It ends the test only if the browser is unreachable.
func (b *browser) tryCall(method string, params, result any) error {
	b.t.Helper()
	b.last++
	m, err := json.Marshal(map[string]any{"id": b.last, "method": method, "params": params, "sessionId": b.session})
	if b.session == "" {
		m, err = json.Marshal(map[string]any{"id": b.last, "method": method, "params": params})
	}
	if err == nil {
		_, err = b.to.Write(append(m, 0))
	}
	if err != nil {
		b.t.Fatalf("%s: %v", method, err)
	}
	a := b.hear(func(a answer) bool { return a.ID == b.last })
	if a.Error != nil {
		err = errors.New(a.Error.Message)
	} else if result != nil {
		err = json.Unmarshal(a.Result, result)
	}
	return err
}

func (b *browser) hear(wanted func(answer) bool) answer {
	b.t.Helper()
	for {
		m, err := b.from.ReadBytes(0)
		var a answer
		if err == nil {
			err = json.Unmarshal(bytes.TrimSuffix(m, []byte{0}), &a)
		}
		if err != nil {
			b.t.Fatalf("the browser: %v", err)
		}
		if wanted(a) {
			return a
		}
	}
}

// open navigates to url and waits until the page has loaded.
func (b *browser) open(url string) {
	b.t.Helper()
	b.call("Page.navigate", map[string]any{"url": url}, nil)
	b.until("document.readyState == 'complete' && location.href.startsWith(" + quoted(url) + ")")
}

func quoted(s string) string { q, _ := json.Marshal(s); return string(q) }

// eval returns the result of a script as text.
func (b *browser) eval(script string) string {
	b.t.Helper()
	result, err := b.tryEval(script)
	if err != nil {
		b.t.Fatalf("%s: %v", script, err)
	}
	return result
}

func (b *browser) tryEval(script string) (string, error) {
	b.t.Helper()
	var r struct {
		Result           struct{ Value any }
		ExceptionDetails *struct{ Exception struct{ Description string } }
	}
	err := b.tryCall("Runtime.evaluate", map[string]any{"expression": script, "awaitPromise": true, "returnByValue": true}, &r)
	if r.ExceptionDetails != nil {
		err = errors.New(r.ExceptionDetails.Exception.Description)
	}
	return fmt.Sprint(r.Result.Value), err
}

// leave runs a script that starts a navigation. That can abort the script's response, so leave only logs an error. The
// caller must wait for the next page.
func (b *browser) leave(script string) {
	b.t.Helper()
	if _, err := b.tryEval(script); err != nil {
		b.t.Logf("%s: %v", script, err)
	}
}

// until waits for a script to evaluate to true. It retries errors, because a navigation aborts a running script, and
// the next page may not have its elements yet.
func (b *browser) until(script string) {
	b.t.Helper()
	var scriptErr error
	err := wait.PollUntilContextTimeout(b.t.Context(), 50*time.Millisecond, time.Minute, true, func(context.Context) (bool, error) {
		var result string
		result, scriptErr = b.tryEval("!!(" + script + ")")
		return result == "true", nil
	})
	if err != nil {
		b.t.Fatalf("waiting for %s: %v\n%s", script, cmp.Or(scriptErr, err), b.eval("document.body.innerText"))
	}
}

// press hits a key, as a user does.
func (b *browser) press(key string) {
	b.t.Helper()
	code := map[string]int{"Tab": 9, "Enter": 13}[key]
	down := map[string]any{"type": "keyDown", "key": key, "windowsVirtualKeyCode": code}
	if len(key) == 1 {
		down["text"] = key
	} else if key == "Enter" {
		down["text"] = "\r"
	}
	b.call("Input.dispatchKeyEvent", down, nil)
	b.call("Input.dispatchKeyEvent", map[string]any{"type": "keyUp", "key": key, "windowsVirtualKeyCode": code}, nil)
}

// size sets the viewport and the preferred colour scheme.
func (b *browser) size(width, height int, dark bool) {
	b.t.Helper()
	b.call("Emulation.setDeviceMetricsOverride", map[string]any{"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600}, nil)
	scheme := "light"
	if dark {
		scheme = "dark"
	}
	b.call("Emulation.setEmulatedMedia", map[string]any{"features": []map[string]string{{"name": "prefers-color-scheme", "value": scheme}}}, nil)
}

// picture saves a screenshot in the directory $PICTURES, if that is set.
func (b *browser) picture(name string) {
	b.t.Helper()
	dir := os.Getenv("PICTURES")
	if dir == "" {
		return
	}
	var shot struct{ Data string }
	b.call("Page.captureScreenshot", map[string]any{"format": "png", "captureBeyondViewport": false}, &shot)
	png, err := base64.StdEncoding.DecodeString(shot.Data)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, name+".png"), png, 0o644)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

const (
	// brokenWords lists the words in tables that start on one line and end on another, except in long names.
	brokenWords = `[...document.querySelectorAll('td, th')].flatMap(cell => {
		const texts = document.createTreeWalker(cell, NodeFilter.SHOW_TEXT), range = new Range(), broken = [];
		while (texts.nextNode()) for (const word of texts.currentNode.data.matchAll(/\b[A-Za-z]+\b/g)) {
			range.setStart(texts.currentNode, word.index);
			range.setEnd(texts.currentNode, word.index + word[0].length);
			if (range.getClientRects().length > 1 && !texts.currentNode.parentElement.matches('.name')) broken.push(word[0]);
		}
		return broken;
	}).join()`
	// unlabelledValues lists the columns whose values are visible without the column's name.
	unlabelledValues = `[...document.querySelectorAll('td[data-name]:not(.action)')]
		.filter(td => td.checkVisibility() && !getComputedStyle(td, '::before').content.includes(td.dataset.name)).map(td => td.dataset.name).join()`
	visibleMenuEntries = `[...document.querySelectorAll('header li a')]
		.filter(a => a.checkVisibility() && a.getBoundingClientRect().right <= innerWidth && a.getBoundingClientRect().bottom <= innerHeight).length`
)

// followLog checks that a log shows new lines, except while the user has scrolled up. The log is laid out from its end,
// so scrollTop is 0 there and negative above. The element "said" is the status message.
func followLog(t *testing.T, w *world, b *browser, at string) {
	write := func(text string) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.logs["payments-0/main"] += text
	}
	const newestIsVisible = `(log => log.lastChild.lastChild.textContent.endsWith(%q) && log.lastChild.lastChild.getBoundingClientRect().bottom <= log.getBoundingClientRect().bottom)(document.querySelector('.log'))`
	b.open(at + paymentsLog)
	write(strings.Repeat("filler\n", 200) + "first\n")
	b.until(fmt.Sprintf(newestIsVisible, "first"))
	b.eval("document.querySelector('.log').scrollTop = -500")
	b.until("document.getElementById('said').textContent.startsWith('Scroll to the end')")
	write("second\n")
	if b.eval("document.querySelector('.log').textContent.includes('second')") == "true" {
		t.Error("the log changed while it was scrolled up")
	}
	b.eval("document.querySelector('.log').scrollTop = 0")
	b.until(fmt.Sprintf(newestIsVisible, "second"))
}

// watchTree checks that a restarted member appears beside its folded family, without a reload.
func watchTree(w *world, b *browser, at string) {
	b.open(at + "actors")
	w.mu.Lock()
	w.actors["n1"] = append(w.actors["n1"], &messages.Actor{Path: "node/pods/new", Kind: "node/pods/*", State: "Running", Restarts: 23})
	w.mu.Unlock()
	b.until(`[...document.querySelectorAll('.family + ul .restarts')].some(badge => badge.textContent == '23 restarts')`)
}

// copyCommand checks that a button puts its command on the clipboard.
func copyCommand(b *browser, at string) {
	b.call("Browser.grantPermissions", map[string]any{"permissions": []string{"clipboardReadWrite", "clipboardSanitizedWrite"}}, nil)
	b.call("Emulation.setFocusEmulationEnabled", map[string]any{"enabled": true}, nil)
	b.open(at + "object?of=deployments.apps/default/cart")
	b.eval(`document.querySelector('[aria-label="Copy: Roll back"]').focus()`)
	b.press("Enter")
	b.until(`navigator.clipboard.readText().then(text => window.copied = text) && window.copied == 'troupe rollout undo deployment/cart -n default'`)
}

// TestInABrowser covers keyboard navigation, live updates and the phone layout. PICTURES=DIR saves a screenshot of
// every page. In busyWorld (world_test.go), the Deployment cart is one of the problems, and payments-0 is the only pod
// that matches "payments". The viewports are a desktop in light mode (1280 wide) and a phone (390).
func TestInABrowser(t *testing.T) {
	w := busyWorld(t)
	s := httptest.NewServer(as(admin, w.page))
	defer s.Close()
	b := browse(t)
	at := s.URL + dashboard.Path
	for _, page := range []struct{ name, path string }{
		{"overview", ""},
		{"pods", "pods"},
		{"machines", "nodes"},
		{"machine", "object?of=nodes/n2"},
		{"pod", "object?of=pods/shop/payments-0"},
		{"actors", "actors"},
		{"actor", "actors?at=control/controllers/services/shop.payments"},
		{"services", "services"},
		{"service", "object?of=services/default/web"},
		{"deployments", "deployments.apps"},
		{"find", "find?q=web"},
		{"waiting", "object?of=pods/shop/report-27"},
		{"changes", "changes"},
		{"trace", "trace?of=deployments.apps/default/cart"},
		{"deployment", "object?of=deployments.apps/default/cart"},
		{"sleeping", "object?of=deployments.apps/default/wiki"},
		{"namespace", "object?of=namespaces/shop"},
		{"app-sleeping", "app?of=deployments.apps/default/wiki"},
		{"cronjobs", "cronjobs.batch"},
		{"ingresses", "ingresses.networking.k8s.io"},
		{"claims", "persistentvolumeclaims"},
		{"backups", "backups"},
		{"certificates", "certificates"},
		{"images", "images"},
		{"events", "events"},
		{"logs", paymentsLog},
	} {
		b.size(1280, 860, false)
		b.open(at + page.path)
		b.picture(page.name)
		if words := b.eval(brokenWords); words != "" {
			t.Errorf("%s breaks the words %s", page.name, words)
		}
		for _, dark := range []bool{false, true} {
			b.size(390, 844, dark)
			b.picture(fmt.Sprintf("%s-phone-%t", page.name, dark))
		}
		if columns := b.eval(unlabelledValues); columns != "" {
			t.Errorf("%s has no labels for %s on a phone", page.name, columns)
		}
	}

	b.eval("document.querySelector('.menu summary').click()")
	if entries := b.eval(visibleMenuEntries); entries != "21" {
		t.Errorf("a phone shows %s of 21 menu entries", entries)
	}
	followLog(t, w, b, at)
	watchTree(w, b, at)
	copyCommand(b, at)

	b.size(1280, 860, false)
	b.open(at)
	focus := func() string { return b.eval("document.activeElement.textContent") }
	b.press("Tab")
	if f := focus(); f != "Skip to content" {
		t.Errorf("%q has the first focus, want the skip link", f)
	}
	b.press("Enter")
	b.press("Tab")
	if f := focus(); f != b.eval("document.querySelector('.needs a').textContent") {
		t.Errorf("%q has the focus instead of the first problem", f)
	}
	for focus() != "cart" {
		b.press("Tab")
	}
	b.press("Enter")
	b.until("document.title.startsWith('cart')")

	b.open(at + "pods")
	b.press("/")
	for _, key := range "payments" {
		b.press(string(key))
	}
	b.until("document.querySelectorAll('tbody tr').length == 1 && location.search == '?q=payments'")
	if f := b.eval("document.activeElement.value"); f != "payments" {
		t.Errorf("typed %q", f)
	}
	b.press("Tab")
	for focus() != "payments-0" {
		b.press("Tab")
	}
	w.put(waits(w.pod("default", "about-payments", "n1", nil), "ErrImagePull", "", w.ago(0))) // sorts before the focused row
	b.until("document.querySelectorAll('tbody tr').length == 2")
	if f := focus(); f != "payments-0" {
		t.Errorf("after the page has changed %q has the focus", f)
	}
	if said := b.eval("document.getElementById('said').textContent"); said != "" {
		t.Errorf("unexpected status message %q", said)
	}
	s.CloseClientConnections()
	s.Close()
	b.until("document.getElementById('said').textContent.startsWith('No response')")
}
