package dashboard

import (
	"context"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// reason is what something waits for, with what that waits for in turn.
type reason struct {
	State  state
	What   string // it is called
	Link   string // of an object
	Text   string
	Next   string // when it is tried again
	Causes []reason
}

// mostCauses is how deep a chain is drawn.
const mostCauses = 6

// why is what an object waits for, as its actors say; nil if that is nothing, or
// nobody says.
func (p *Page) why(ctx context.Context, k api.Key) *reason {
	ctx, cancel := context.WithTimeout(ctx, 2*answerWait)
	defer cancel()
	r, err := messages.NewWhyClient(p.Calls).GetReason(ctx, &messages.GetReason{Resource: k.Resource, Namespace: k.Namespace, Name: k.Name})
	if err != nil || r.State == messages.ReasonState_REASON_STATE_DONE {
		return nil
	}
	out := reasonOf(r, mostCauses)
	return &out
}

func reasonOf(r *messages.Reason, depth int) reason {
	out := reason{What: r.Subject, Text: r.Text, State: map[messages.ReasonState]state{
		messages.ReasonState_REASON_STATE_DONE:    {Level: good, Word: "Done"},
		messages.ReasonState_REASON_STATE_WAITING: {Level: busy, Word: "Waiting"},
		messages.ReasonState_REASON_STATE_STUCK:   {Level: bad, Word: "Stuck"},
		messages.ReasonState_REASON_STATE_SILENT:  {Level: poor, Word: "Unknown"},
	}[r.State]}
	if r.Name != "" && (api.KindFor(r.Resource) != nil || api.IsCustom(r.Resource)) {
		out.Link = linkTo(api.Key{Resource: r.Resource, Namespace: r.Namespace, Name: r.Name})
	}
	if r.Since != nil {
		out.State.Since = r.Since.AsTime()
	}
	if r.NextTry != nil {
		if in := time.Until(r.NextTry.AsTime()); in > 0 {
			out.Next = "next try in " + in.Round(time.Second).String()
		}
	}
	for _, c := range r.Causes {
		if depth > 0 {
			out.Causes = append(out.Causes, reasonOf(c, depth-1))
		}
	}
	return out
}
