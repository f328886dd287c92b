package rules

import (
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// stoppedState corrects the object's own actor, which would wait for stopped pods to become ready.
func stoppedState(v view.View, o api.Object) []rule.Finding {
	if v.Reason.State == rule.Done || !judge.IsStopped(v, o) {
		return nil
	}
	stopped := why.Done(`is stopped: "troupe compose start" starts it again`)
	stopped.Code = catalog.Stopped
	return rule.Replace(v.Reason, stopped)
}
