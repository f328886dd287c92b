package reasons

import (
	"context"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// clockSkews describes the skew of each Node whose clock this agent has found to be wrong.
func (d Deps) clockSkews(ctx context.Context) map[api.Key]string {
	skews := map[api.Key]string{}
	r, _ := d.Actor(ctx, why.Clock, api.Key{}) // the node tree may not have started yet
	for _, c := range r.GetCauses() {
		skews[why.KeyOf(c)] = c.Text
	}
	return skews
}

// clockSkew returns "" unless key is a Node with a wrong clock.
func (q *inquiry) clockSkew(key api.Key) string {
	if key.Resource != "nodes" {
		return ""
	}
	return q.skews()[key]
}

func (q *inquiry) addClockSkew(r *messages.Reason, key api.Key) {
	if skew := q.clockSkew(key); skew != "" {
		contradict(r, "its clock is skewed", why.Of("its host", why.Stuck("%s: synchronize the clocks (NTP)", skew)))
	}
}
