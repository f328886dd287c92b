package webhook

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/troupe-sh/troupe/api/notify"
)

// markup has the mentions and formatting of Slack and Discord.
const markup = "@everyone <!channel> <@U1> ``` *bold* [a](https://a.test) ä&"

// receive returns the request that a destination of a format gets.
func receive(t *testing.T, format string, m notify.Message) (req *http.Request, body string) {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		data, _ := io.ReadAll(r.Body)
		req, body = r, string(data)
	}))
	f := New("test")(t.Context(), notify.Destination{URL: server.URL + "/hook?thread_id=1", Format: format, Token: "token"}, m)
	server.Close()
	if f != nil || req.Header.Get("Authorization") != "Bearer token" || req.URL.Query().Get("thread_id") != "1" {
		t.Fatalf("failure %+v, request %+v", f, req)
	}
	return req, body
}

func decode[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatal(err)
	}
	return v
}

func TestJSONIsAsDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/operate/notifications.md")
	if err != nil {
		t.Fatal(err)
	}
	_, example, _ := strings.Cut(string(page), "```json")
	example, table, _ := strings.Cut(example, "```")
	if _, body := receive(t, notify.JSON, decode[notify.Message](t, example)); !reflect.DeepEqual(decode[any](t, body), decode[any](t, example)) {
		t.Errorf("sent %s, want the documented example", body)
	}
	for f := range reflect.TypeFor[notify.Message]().Fields() {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); !strings.Contains(table, "`"+name+"`") {
			t.Errorf("the field %s is not documented", name)
		}
	}
}

// A message can quote text that a tenant controls. Each format must show it literally, and stay within the service's
// size limit.
func TestUsersTextCannotMentionOrFormat(t *testing.T) {
	m := notify.Message{Type: notify.TypeProblem, Severity: notify.Error, Title: markup, Text: strings.Repeat(markup, 100), Link: "https://troupe.test/dashboard/"}

	_, body := receive(t, notify.Slack, m)
	slack := decode[struct {
		Text   string
		Blocks []struct{ Text struct{ Type, Text string } }
	}](t, body)
	if strings.ContainsAny(slack.Text, "<>") || !strings.Contains(body, `"mrkdwn":false`) || !strings.Contains(body, `"unfurl_links":false`) || len(slack.Blocks) != 2 {
		t.Fatalf("Slack: %s, want two blocks, with markup and link previews disabled", body)
	}
	// The second block has only the link to the dashboard, which needs markup.
	for _, b := range slack.Blocks[:1] {
		if b.Text.Type != "plain_text" || strings.ContainsAny(b.Text.Text, "<>") || len(b.Text.Text) > 3000 {
			t.Errorf("Slack: %+v, want escaped plain text of at most 3000 bytes", b)
		}
	}

	req, body := receive(t, notify.Discord, m)
	content := decode[struct{ Content string }](t, body).Content
	// The six backticks are the code block's fences. Those in the text must have been replaced.
	if len(content) > 2000 || strings.Count(content, "`") != 6 || !strings.HasPrefix(content, "```\n") || !strings.HasSuffix(content, "```\n<"+m.Link+">") ||
		!strings.Contains(body, `"allowed_mentions":{"parse":[]}`) || req.URL.Query().Get("wait") != "true" {
		t.Errorf("Discord: %s %s, want wait=true, no mentions, and one code block and the link within 2000 bytes", req.URL, body)
	}

	// Priority 4 is ntfy's "high", which a problem of severity Error gets.
	req, body = receive(t, notify.Ntfy, m)
	if len(body) >= 4096 || !utf8.ValidString(body) || req.Header.Get("X-Markdown") != "no" || req.Header.Get("X-Click") != m.Link || req.Header.Get("X-Priority") != "4" {
		t.Errorf("ntfy: %v %s, want plain UTF-8 below 4096 bytes, with the link and priority 4", req.Header, body)
	}

	if req, body = receive(t, notify.Ping, m); req.Method != http.MethodGet || body != "" {
		t.Errorf("ping: %s %s, want a GET without a body", req.Method, body)
	}
}

// Rejected means that the message's content may be the cause, so other messages can still succeed. Retry-After is
// capped at MaxRetryAfter (24 hours), and a date counts from the response's Date header.
func TestResponses(t *testing.T) {
	const tooMany = "HTTP 429 Too Many Requests"
	for _, c := range []struct {
		status     int
		retryAfter string
		want       notify.Failure
	}{
		{307, "", notify.Failure{Reason: "HTTP 307 Temporary Redirect (redirects are not followed)"}},
		{400, "", notify.Failure{Reason: "HTTP 400 Bad Request", Rejected: true}},
		{429, "90", notify.Failure{Reason: tooMany, RetryAfter: 90 * time.Second}},
		{429, "99999999999999999999", notify.Failure{Reason: tooMany, RetryAfter: notify.MaxRetryAfter}},
		{429, "-5", notify.Failure{Reason: tooMany}},
		{429, "NaN", notify.Failure{Reason: tooMany}},
		{503, "Mon, 02 Jan 2006 15:07:00 GMT", notify.Failure{Reason: "HTTP 503 Service Unavailable", RetryAfter: 7 * time.Minute}},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Date", "Mon, 02 Jan 2006 15:00:00 GMT")
			w.Header().Set("Retry-After", c.retryAfter)
			w.Header().Set("Location", "/elsewhere")
			http.Error(w, r.URL.Path, c.status)
			w.(http.Flusher).Flush()
			<-r.Context().Done() // the body never ends
		}))
		if got := New("test")(t.Context(), notify.Destination{URL: server.URL + "/secret", Format: notify.Ping}, notify.Message{}); got == nil || *got != c.want {
			t.Errorf("%d with Retry-After %q: got %+v, want %+v", c.status, c.retryAfter, got, c.want)
		}
		server.Close()
	}
}

func TestOnlyOldDiscordURLsCountMilliseconds(t *testing.T) {
	for _, c := range []struct {
		path, format, scope string
		want                time.Duration
	}{
		{"/api/webhooks/12/token", notify.Discord, "shared", 3 * time.Second},
		{"/api/v6/webhooks/12/token", notify.Discord, "user", 3 * time.Second},
		{"/api/webhooks/12/token/slack", notify.Slack, "shared", 3 * time.Second},
		{"/api/webhooks/12/token", notify.Discord, "", 50 * time.Minute},
		{"/api/v10/webhooks/12/token", notify.Discord, "shared", 50 * time.Minute},
		{"/services/T1/B2/token", notify.Slack, "shared", 50 * time.Minute},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "3000")
			w.Header().Set("X-RateLimit-Scope", c.scope)
			w.WriteHeader(http.StatusTooManyRequests)
		}))
		if got := New("test")(t.Context(), notify.Destination{URL: server.URL + c.path, Format: c.format}, notify.Message{}); got == nil || got.RetryAfter != c.want {
			t.Errorf("%s with the scope %q: got %+v, want a pause of %s", c.path, c.scope, got, c.want)
		}
		server.Close()
	}
}

// A webhook's URL is a credential, and Go's HTTP errors would include it.
func TestErrorsOmitTheURL(t *testing.T) {
	abort := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	plain, untrusted := httptest.NewServer(abort), httptest.NewTLSServer(abort)
	defer plain.Close()
	defer untrusted.Close()
	expect := func(ctx context.Context, url, want string) {
		t.Helper()
		if got := New("test")(ctx, notify.Destination{URL: url + "/secret", Format: notify.Ping}, notify.Message{}); got == nil || got.Reason != want {
			t.Errorf("got %+v, want %q", got, want)
		}
	}
	expect(t.Context(), plain.URL, "the server closed the connection")
	expect(t.Context(), untrusted.URL, "the TLS certificate is expired, for another host or from an unknown CA")
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	expect(expired, plain.URL, "the request timed out")
}

func TestAChatMessageStartsWithTheCause(t *testing.T) {
	m := notify.Message{Type: notify.TypeProblem, Title: "ERROR: deployment web", Text: "pod web-1 lacks memory"}
	for _, format := range []string{notify.Slack, notify.Discord} {
		if _, body := receive(t, format, m); !strings.Contains(body, m.Title+": "+m.Text) {
			t.Errorf("%s: got %s, want the title and the cause in one line", format, body)
		}
	}
}
