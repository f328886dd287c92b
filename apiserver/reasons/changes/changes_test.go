package changes

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/messages"
)

// versions is the history of one object, as JSON, with one change each minute. An empty version is a deletion.
type versions struct {
	view.Sources
	all []string
}

// collected is a deletion by a controller.
const collected = "-"

func minute(n int) time.Time { return time.Date(2026, 7, 26, 10, n, 0, 0, time.UTC) }

func (h versions) History(q view.HistoryQuery) *messages.ChangeList {
	list := &messages.ChangeList{}
	for i := len(h.all) - 1; i > 0; i-- {
		outsidePeriod := minute(i).Before(q.Since) || !q.Until.IsZero() && minute(i).After(q.Until)
		if outsidePeriod || q.Before != 0 && uint64(i) >= q.Before {
			continue
		}
		c := &messages.PastChange{Version: uint64(i), Time: why.Time(minute(i)), Author: &messages.Author{User: "ann"}, Old: []byte(h.all[i-1]), New: []byte(h.all[i])}
		if h.all[i] == collected {
			c.Author = nil
		}
		var old, new map[string]any
		switch {
		case json.Unmarshal(c.Old, &old) != nil:
			c.Verb = messages.PastVerb_PAST_VERB_CREATED
		case json.Unmarshal(c.New, &new) != nil:
			c.Verb = messages.PastVerb_PAST_VERB_DELETED
		default:
			c.Verb = messages.PastVerb_PAST_VERB_CHANGED
			for _, f := range history.Diff(old, new) {
				c.Fields = append(c.Fields, &messages.FieldChange{Path: f.Path})
			}
		}
		if list.Changes = append(list.Changes, c); len(list.Changes) == int(q.Limit) {
			list.Before = c.Version
			break
		}
	}
	return list
}

// changesOf describes the changes before a problem that began in a given minute. The first version in all is written in
// minute 1. Each change reads "MINUTE VERB [FIELDS]".
func changesOf(resource string, began int, all ...string) string {
	v := view.New(view.Request{}, nil, versions{all: append([]string{""}, all...)}, rights.Unrestricted())
	var texts []string
	for _, c := range Before(v, api.Key{Resource: resource, Namespace: "team", Name: "web"}, minute(began)) {
		texts = append(texts, fmt.Sprint(c.Time.Minute(), " ", c.Verb, " ", c.Fields))
	}
	return strings.Join(texts, ", ")
}

// Each step is one version: a letter sets the image, "works" and "fails" set the status, and "restart" is a rollout
// restart. The current image is compared with the last different one that worked. In "a works b c", the status still
// belongs to a. The last case spans several pages of 100 changes.
func TestATemplateIsComparedWithTheLastGoodOne(t *testing.T) {
	const replicated = `{"spec":{"replicas":1,"template":%[1]s},"status":{"replicas":1,"updatedReplicas":1,"availableReplicas":%[2]d}}`
	for resource, format := range map[string]string{
		"deployments.apps": replicated, "statefulsets.apps": replicated,
		"daemonsets.apps": `{"spec":{"template":%[1]s},"status":{"desiredNumberScheduled":1,"updatedNumberScheduled":1,"numberAvailable":%[2]d}}`,
		cronJobs:          `{"spec":{"jobTemplate":{"spec":{"template":%[1]s}}},"status":{"lastSuccessfulTime":%[3]s}}`,
	} {
		for steps, want := range map[string]string{
			"a works":                       "",
			"a fails b":                     "",
			"a works b fails c":             `5 changed [containers[web].image: "a" → "c"]`,
			"a works b c":                   `4 changed [containers[web].image: "a" → "c"]`,
			"a works b fails works c":       `6 changed [containers[web].image: "b" → "c"]`,
			"a works b fails works restart": `3 changed [containers[web].image: "a" → "b"]`,
			"a works b fails a":             "",
			"a works b" + strings.Repeat(" fails works", 150): `3 changed [containers[web].image: "a" → "b"]`,
		} {
			var all []string
			image, restarted, available, succeeded := "", 0, 0, "null"
			for i, step := range strings.Fields(steps) {
				switch step {
				case "works":
					available, succeeded = 1, minute(i).Format(`"`+time.RFC3339+`"`)
				case "fails":
					available = 0
				case "restart":
					restarted++
				default:
					image = step
				}
				template := fmt.Sprintf(`{"metadata":{"annotations":{%q:"%d"}},"spec":{"containers":[{"name":"web","image":%q}]}}`, restartAnnotations[0], restarted, image)
				all = append(all, fmt.Sprintf(format, template, available, succeeded))
			}
			if got := changesOf(resource, len(all), all...); got != want {
				t.Errorf("%s after %.40s: got %q, want %q", resource, steps, got, want)
			}
		}
	}
}

// A Service's creation is not reported, and minute 2000 is beyond the Window of 24 hours.
func TestOnlyChangesBeforeTheProblemCount(t *testing.T) {
	all := []string{`{"spec":{"port":1}}`, `{"spec":{"port":2}}`, "", `{"spec":{"port":3}}`}
	for began, want := range map[int]string{1: "", 2: "2 changed [spec.port: 1 → 2]", 3: "3 deleted []", 4: "4 re-created [spec.port: 2 → 3]", 2000: ""} {
		if got := changesOf("services", began, all...); got != want {
			t.Errorf("in minute %d: got %q, want %q", began, got, want)
		}
	}
}

func TestASecretShowsOnlyItsKeys(t *testing.T) {
	if got, want := changesOf(api.Secrets, 2, `{"data":{"a":"1"}}`, `{"data":{"a":"2"}}`), "2 changed [data.a]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Each case has the old value of the field f, the new value and the description. Long values are cut around their
// difference, and a change that is too large to mask only names the field.
func TestValuesAreShortAndHaveNoCredentials(t *testing.T) {
	lines, long := strings.Repeat(`x 1\n`, 50), strings.Repeat("é", 200)
	for _, c := range [][3]string{
		{`[{"name":"DB_PASSWORD","value":"abc"}]`, `[{"name":"DB_PASSWORD","value":"def"}]`, "f[DB_PASSWORD].value: a credential differs"},
		{`null`, `[{"name":"TOKEN","value":"abc"}]`, `f: added [{name: "TOKEN", value: "<masked>"}]`},
		{`["a","--password","abc"]`, `null`, `f: removed ["a", "--password", "<masked>"]`},
		{`"pg://u:abc@a"`, `"pg://u:abc@b"`, `f: "pg://u:<masked>@a" → "pg://u:<masked>@b"`},
		{`"` + lines + `  port 1\ny"`, `"` + lines + `  port 2\ny"`, `f: "port 1" → "port 2"`},
		{`"` + long + `1"`, `"` + long + `2"`, fmt.Sprintf(`f: …%[1]s1" → …%[1]s2"`, strings.Repeat("é", contextLength))},
		{`""`, `"` + strings.Repeat("x", maxMaskedBytes) + `"`, "f"},
	} {
		if got := describe(settings([]byte(`{"f":`+c[0]+`}`)), settings([]byte(`{"f":`+c[1]+`}`))); !slices.Equal(got, c[2:]) {
			t.Errorf("got %q, want %q", got, c[2])
		}
	}
}

func TestEmbeddedControllersAreNotUsers(t *testing.T) {
	for name, want := range map[string]bool{"system:serviceaccount:ci:deployer": true, "system:serviceaccount:kube-system:persistent-volume-binder": false} {
		if got := isByUser(&messages.PastChange{Author: &messages.Author{User: name}}); got != want {
			t.Errorf("%s: got %t, want %t", name, got, want)
		}
	}
}

// A query reads at most 1000 changes. The status updates after the problem began in minute 3 must not use them up.
func TestALongFailureDoesNotHideItsChange(t *testing.T) {
	const format = `{"spec":{"replicas":1,"template":{"spec":{"hostname":%q}}},"status":{"availableReplicas":%d}}`
	all := []string{fmt.Sprintf(format, "a", 1)}
	for i := 1; i < 1200; i++ {
		all = append(all, fmt.Sprintf(format, "b", i%2))
	}
	if got, want := changesOf("deployments.apps", 3, all...), `2 changed [hostname: "a" → "b"]`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestChangesOfAnEarlierInstallationDoNotCount(t *testing.T) {
	if got := changesOf("services", 4, `{"spec":{"port":1}}`, `{"spec":{"port":2}}`, collected, `{"spec":{"port":1}}`); got != "" {
		t.Errorf("got %q, want no change", got)
	}
}

func TestAMuteIsNoChange(t *testing.T) {
	if got := changesOf("services", 2, `{"metadata":{}}`, `{"metadata":{"annotations":{"troupe.sh/mute":"*"}}}`); got != "" {
		t.Errorf("got %q, want no change", got)
	}
}
