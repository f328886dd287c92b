package probe

import (
	"strings"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// Why implements [why.Teller].
func (p *probe) Why(api.Key) *messages.Reason {
	if p.state.spec == nil {
		return nil
	}
	return why.Of("container "+p.state.target.Container.Name, p.state.reason())
}

func (s *state) reason() *messages.Reason {
	kind := strings.ToLower(string(s.kind))
	switch {
	case !s.failing.IsZero():
		return why.Since(why.Stuck("ProbeFailed", "is failing its %s probe: %s", kind, strings.TrimSpace(s.said)), s.failing, s.next)
	case s.last == "":
		return why.Since(why.Waiting("ProbePending", "has no result from its %s probe yet", kind), time.Time{}, s.next)
	case s.run < s.threshold():
		return why.Since(why.Waiting("ProbePending", "has passed its %s probe %s, and needs %d consecutive successes", kind, times(s.run), s.threshold()), time.Time{}, s.next)
	}
	return why.Done("is passing its %s probe", kind)
}

func times(n int32) string { return why.Count(int(n), "time") }
