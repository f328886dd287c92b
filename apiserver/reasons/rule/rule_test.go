package rule_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Both rules of "troupe why" report that a Secret is missing. The zero Viewer can read nothing, so for it the Secret
// only seems missing. The view records the refused read and Run drops the finding, unless the rule has read through
// Optional.
func TestFindingsThatNeedAnUnreadableObjectAreDropped(t *testing.T) {
	missing := func(name string, through func(view.View) view.View) rule.Rule {
		return rule.For(rule.Find, func(v view.View, _ *corev1.Pod) []rule.Finding {
			if through(v).Exists(api.Key{Resource: api.Secrets, Namespace: "other", Name: "payroll"}) {
				return nil
			}
			return rule.Notes(why.Done("%s", name))
		})
	}
	all := []rule.Rule{missing("needed", func(v view.View) view.View { return v }), missing("optional", view.View.Optional)}
	for want, viewer := range map[string]*rights.Viewer{"needed optional": rights.Unrestricted(), "optional": {}} {
		v := view.New(view.Request{}, journal.NewState(api.Decode), nil, viewer).Recording()
		v.Reason = why.Done("is ready")
		var got []string
		for _, f := range rule.Run(all, rule.Find, v, &corev1.Pod{}) {
			got = append(got, f.Reason.Text)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
