package reasons

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/messages"
)

// This file uses the change history to tell the user of "troupe why" who changed what before a problem began.

const (
	changeWindow      = 24 * time.Hour // before a problem
	configWindow      = time.Hour      // before the last change
	historyTimeout    = 2 * time.Second
	maxChanges        = 100 // of one object
	maxChangedObjects = 8
	maxFieldsNamed    = 4
)

// changes returns the changes of an object that the user can read, newest first. Either time can be zero.
func (q *inquiry) changes(ctx context.Context, key api.Key, since, until time.Time) []*messages.PastChange {
	if q.deps.Changes == nil || ctx.Err() != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	// The error is ignored because the history can be turned off. With Own, this server does not query the other
	// servers if its history is incomplete.
	list, _ := q.deps.Changes(ctx, &messages.ListChanges{
		Key:   &messages.ObjectKey{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name},
		Since: why.Time(since), Until: why.Time(until), Limit: maxChanges, Own: true,
	})
	return slices.DeleteFunc(list.GetChanges(), func(c *messages.PastChange) bool { return !q.viewer.CanReadPast(key, c.Time.AsTime()) })
}

// noteLastChange notes the last change that a user made to the objects of r before its root cause
// began, and a change of their configuration shortly before that, which a restart would otherwise hide.
// r must be rendered, so that the note depends only on what the user sees.
func (q *inquiry) noteLastChange(ctx context.Context, r *messages.Reason) {
	isProblem := needsAttention(r) || r.State == stateStuck
	// The code "Notice" marks an object that is healthy but has hints.
	if q.forList || !isProblem && r.Code != "Notice" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	began := q.now
	if since := rootcause.Of(r).Since; since != nil {
		began = since.AsTime().Add(time.Second) // Since can be rounded down to seconds
	}
	keys := q.appendInvolved(r, nil)
	if !isProblem && q.viewer.CanList("pods", r.Namespace) { // a mere notice has no pod among its causes
		if pods := q.podsBehind(q.object(why.KeyOf(r))); len(pods) > 0 {
			keys = q.appendInvolved(why.Object(api.KeyOf(newest(pods))), keys)
		}
	}
	last, at := q.lastChange(ctx, keys, began.Add(-changeWindow), began, isProblem)
	if last == nil {
		return
	}
	notes := []*messages.Reason{last}
	keys = slices.DeleteFunc(keys, func(key api.Key) bool { return key.Resource != api.Secrets && key.Resource != configMaps })
	const withCreations = false
	config, _ := q.lastChange(ctx, keys, at.Add(-configWindow), began, withCreations)
	if config != nil && config.Name != last.Name {
		notes = append(notes, config)
	}
	for _, note := range notes {
		q.renderForUser(rolledUp(note), why.KeyOf(r))
		r.Notes = append(r.Notes, note)
	}
}

// lastChange describes the last change that a user made to any of keys in a period, or returns nil.
func (q *inquiry) lastChange(ctx context.Context, keys []api.Key, after, until time.Time, withCreations bool) (note *messages.Reason, at time.Time) {
	for _, key := range keys {
		for _, c := range q.changes(ctx, key, after, until) {
			if what := q.describeChange(c); what != "" && (withCreations || c.Verb != messages.PastVerb_PAST_VERB_CREATED) {
				note = why.Of(why.Kind(key.Resource)+" "+key.Name, why.Done("%s", what))
				after = c.Time.AsTime() // for the remaining keys, only later changes count
				break
			}
		}
	}
	return note, after
}

// appendInvolved appends the readable namespaced objects of r and its causes, with the ConfigMaps and Secrets of their pods.
func (q *inquiry) appendInvolved(r *messages.Reason, keys []api.Key) []api.Key {
	if key := why.KeyOf(r); key.Resource != "" && key.Namespace != "" {
		candidates := []api.Key{q.topOwner(key)}
		if p, ok := q.object(key).(*corev1.Pod); ok {
			candidates = append(candidates, podrefs.SourcesOf(p)...)
		}
		for _, key := range candidates {
			if len(keys) < maxChangedObjects && key.Name != rootCA && !slices.Contains(keys, key) && q.viewer.CanRead(key) {
				keys = append(keys, key)
			}
		}
	}
	for _, c := range r.Causes {
		keys = q.appendInvolved(c, keys)
	}
	return keys
}

// describeChange names fields but no values. It returns "" for what Troupe's controllers did, and for status updates.
func (q *inquiry) describeChange(c *messages.PastChange) string {
	if c.Author.GetUser() == "" || c.Author.GetActor() != "" {
		return ""
	}
	by := fmt.Sprintf("by %s %s ago", q.viewer.UserName(c.Author.User), duration.HumanDuration(max(q.now.Sub(c.Time.AsTime()), 0)))
	var fields []string
	for _, f := range c.Fields {
		if !strings.HasPrefix(f.Path, "status") {
			fields = append(fields, f.Path)
		}
	}
	switch {
	case c.Verb == messages.PastVerb_PAST_VERB_CREATED:
		return "was created " + by
	case c.Verb == messages.PastVerb_PAST_VERB_DELETED:
		return "was deleted " + by
	case len(fields) == 0:
		return ""
	}
	return "was changed " + by + ": " + fieldList(fields)
}

func fieldList(fields []string) string {
	if more := len(fields) - maxFieldsNamed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(fields[:maxFieldsNamed], ", "), more)
	}
	return strings.Join(fields, ", ")
}
