package notifications

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/webhook"
	"github.com/troupe-sh/troupe/internal/safetext/safetexttest"
)

// The leader reports a problem to each webhook destination, here "ops", after a minute, and resolves it after 2 minutes
// of absence. It stores a destination's reported problems (incidents) in one Notifier object, with names shortened to
// 253 bytes.
//
// In the fixture (world_test.go), w.problems is what each check of the cluster finds, and w.run advances the time.
// w.take returns a destination's new messages, and w.expect checks their titles.

// failRole stores a Role, which can have almost any name, and reports a problem about it.
func (w *world) failRole(namespace, name, text string) api.Key {
	role := &rbacv1.Role{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}
	key := api.KeyOf(role)
	w.store(key, role)
	w.problems[key.String()] = problem.Problem{
		ID: key.String(), Object: key, Severity: failure, Text: text, NextStep: text, Affected: []api.Key{key, key, key, key, key, key},
	}
	return key
}

// At most perClass (50) objects get their own incident, and one more incident summarizes the rest.
func TestTheLargestStateFitsOneObject(t *testing.T) {
	w := newWorld(t, "ops")
	long := strings.Repeat("<", 20_000) // six bytes each in JSON
	for i := range 2 * perClass {
		w.failRole(fmt.Sprint("team", i%10), fmt.Sprint(long, i), long)
	}
	w.run(70 * time.Second)
	stored := storedNotifiers(w.hub)[0]
	data, err := json.Marshal(stored)
	if n := len(stored.Spec.Incidents); err != nil || n != perClass+1 || len(data) > 3<<20/2 {
		t.Errorf("%d incidents take %d bytes (error: %v), want %d in half of an object's 3 MiB", n, len(data), err, perClass+1)
	}
}

// The names differ only in their last byte. A shortened name is useless in a command, so the message suggests one for
// the namespace.
func TestLongNamesKeepTheirIdentity(t *testing.T) {
	w := newWorld(t, "ops")
	long := strings.Repeat("a", 400_000)
	repaired, deleted := w.failRole("team", long+"1", "fails"), w.failRole("team", long+"2", "fails")
	w.run(2 * time.Minute)
	opened := w.take("ops")
	if len(opened) != 2 || opened[0].Title == opened[1].Title || opened[0].Command != "troupe why -n team" {
		t.Fatalf("got %.300v, want two different problems", opened)
	}

	earlier := troupev1.Notifier{ObjectMeta: metav1.ObjectMeta{Name: "ops"}, Spec: storedNotifiers(w.hub)[0].Spec.DeepCopy()}
	earlier.Spec.Incidents[0].Problem, earlier.Spec.Incidents[0].Object = repaired.String(), troupev1.Reference(repaired)
	w.store(api.KeyOf(&earlier), &earlier) // as an earlier version stored it
	w.changeLeader()
	w.run(5 * time.Minute)
	w.expect("ops")

	clear(w.problems)
	w.store(deleted, nil)
	w.run(5 * time.Minute)
	w.expect("ops", "RESOLVED: role team/"+opened[0].Object.Name, "RESOLVED: role team/"+opened[1].Object.Name+" was deleted")
}

// An object is undecided if a check cannot establish its health. Both names are one byte too long.
func TestAnUndecidedObjectWithALongNameIsNotResolved(t *testing.T) {
	w := newWorld(t, "ops")
	long := strings.Repeat("a", 253)
	undecided, repaired := w.failRole("team", long+"1", "fails"), w.failRole("team", long+"2", "fails")
	w.run(2 * time.Minute)
	w.take("ops")

	clear(w.problems)
	w.undecided[undecided] = true
	w.run(5 * time.Minute)
	w.expect("ops", "RESOLVED: role team/"+shortName(repaired.Name))

	w.changeLeader()
	w.run(5 * time.Minute)
	w.expect("ops")

	clear(w.undecided)
	w.run(5 * time.Minute)
	w.expect("ops", "RESOLVED: role team/"+shortName(undecided.Name))
}

// safetexttest generates text with control characters, shell syntax and markup, which contains its Marker. Each problem
// causes two messages, a report and a resolution. Bash must parse their commands into the intended arguments.
func TestOddTextInEveryFormat(t *testing.T) {
	w := newWorld(t)
	w.configure("ops", map[string]string{notify.KeyDashboardURL: "https://troupe.test/" + strings.Repeat("a", 180)})
	const problems = 24
	for seed := range uint64(problems) {
		size := []int{30, 120, 250, 20_000}[seed%4]
		w.failRole(fmt.Sprint("team", seed), strings.ToValidUTF8(safetexttest.Name(seed, 2*size)[:size], ""), safetexttest.Text(seed, size))
	}
	w.run(4 * time.Minute)
	clear(w.problems)
	w.run(5 * time.Minute)
	all := w.take("ops")
	if len(all) != 2*problems {
		t.Fatalf("got %d messages, want %d", len(all), 2*problems)
	}
	for _, m := range all {
		checkFormats(t, m)
		out, err := exec.CommandContext(t.Context(), "bash", "-c", `troupe() { printf '[%s]' "$@"; }; `+m.Command).CombinedOutput()
		ofObject := fmt.Sprintf("[why][%s/%s][-n][%s]", m.Object.Resource, m.Object.Name, m.Object.Namespace)
		ofNamespace := fmt.Sprintf("[why][-n][%s]", m.Object.Namespace)
		if got := string(out); err != nil || got != ofObject && got != ofNamespace {
			t.Errorf("%s passes %q (error: %v), want %q", m.Command, got, err, ofObject)
		}
	}
}

// checkFormats delivers m in each format, and checks the displayed text against the service's limit.
func checkFormats(t *testing.T, m notify.Message) {
	t.Helper()
	bodies := make(chan []byte, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		safetexttest.CheckLines(t, "the headers", fmt.Sprint(r.Header), 2000)
		body, _ := io.ReadAll(r.Body)
		bodies <- body
	}))
	defer server.Close()
	for format, limit := range map[string]int{notify.JSON: 1000, notify.Slack: 3000, notify.Discord: 2000, notify.Ntfy: 4095} {
		if f := webhook.New("test")(t.Context(), notify.Destination{URL: server.URL, Format: format}, m); f != nil {
			t.Fatalf("%s: %s", format, f.Reason)
		}
		var p struct {
			Title, Text, NextStep, Command, Link, Content string
			Blocks                                        []struct{ Text struct{ Text string } }
		}
		if body := <-bodies; format == notify.Ntfy {
			p.Text = string(body)
		} else if err := json.Unmarshal(body, &p); err != nil {
			t.Fatal(err)
		}
		texts := []string{p.Title, p.Text, p.NextStep, p.Command, p.Link, p.Content}
		for _, b := range p.Blocks {
			texts = append(texts, b.Text.Text)
		}
		for _, text := range texts {
			safetexttest.CheckLines(t, format, text, limit)
		}
		// "<!" begins a mention in Slack. Discord's text is one code block, whose fences have six backticks.
		switch shown := strings.Join(texts, " "); {
		case !strings.Contains(shown, safetexttest.Marker):
			t.Errorf("%s omits the text: %q", format, shown)
		case format == notify.Slack && strings.Contains(shown, "<!"), format == notify.Discord && strings.Count(shown, "`") != 6:
			t.Errorf("%s has a user's markup: %q", format, shown)
		}
	}
}
