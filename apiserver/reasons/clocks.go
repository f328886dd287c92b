package reasons

import (
	"context"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

// clockSkews describes the skew of each Node whose clock this agent has found to be wrong.
func (d Deps) clockSkews(ctx context.Context) map[api.Key]phrase.Text {
	skews := map[api.Key]phrase.Text{}
	r, _ := d.Actor(ctx, why.Clock, api.Key{}) // an error means no known skew: the node's actors may not have started yet
	for _, c := range r.GetCauses() {
		skews[why.KeyOf(c)] = why.TextOf(c)
	}
	return skews
}

// clockSkew is empty unless key is a Node with a wrong clock.
func (q *inquiry) clockSkew(key api.Key) phrase.Text {
	if key.Resource != "nodes" {
		return phrase.Text{}
	}
	return q.skews()[key]
}

// addClockSkew adds a warning to r, the explanation of key, if key is a Node with a wrong clock.
func (q *inquiry) addClockSkew(r *messages.Reason, key api.Key) {
	if skew := q.clockSkew(key); !skew.Empty() {
		addProblem(r, "ClockSkew", "its clock is skewed", why.Of("its host", why.Warn(why.Stuck("ClockSkew", "%s: synchronize the clocks (NTP)", skew))))
	}
}
