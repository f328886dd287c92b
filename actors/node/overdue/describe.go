package overdue

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// This file words an overdue call for Events and for "troupe why". An actor's path can name a tenant's object, so
// only administrators see it.

// subjectOf returns the object for which call works, or nil if it has none or the object is gone.
func subjectOf(call mailbox.Call, state *journal.State, node string) api.Object {
	if call.About.Pod != "" {
		for _, record := range state.Index(api.OnNode(node), "pods") {
			if p := journal.DecodeOrSkip[*corev1.Pod](record); p != nil && p.UID == call.About.Pod {
				return p
			}
		}
	}
	if record, ok := state.Get(call.About.Object); ok {
		return journal.DecodeOrSkip[api.Object](record)
	}
	return nil
}

// lateness continues a sentence whose subject is call.
func lateness(call mailbox.Call) string {
	limit := duration.HumanDuration(call.ReportAfter)
	switch {
	case call.Silence:
		return "has made no progress for " + limit
	case call.CancelAfter > 0:
		return "has not finished within " + limit + ", and was canceled"
	}
	return "has not finished within " + limit
}

// event returns the change that records call on about, or on the Node if about is nil.
func event(call mailbox.Call, about api.Object, node string, now time.Time) command.Change {
	message := fmt.Sprintf("The call %q %s", call.Name, lateness(call))
	if about == nil {
		about = &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node, UID: types.UID(node)}} // the UID that kubelet uses
		message += " (actor " + call.Caller.Kind + ")"
	}
	// A worker node cannot read Events to count a repetition, so each gets a name of its own.
	noEarlierEvent := func(api.Key) api.Object { return nil }
	change := command.Event(about, noEarlierEvent, "kubelet", node, corev1.EventTypeWarning, catalog.CallOverdue, message, now)
	e := change.Object.(*corev1.Event)
	e.Name += fmt.Sprintf("%x", now.Unix())
	e.Source.Host = node
	change.Key = api.KeyOf(e)
	return change
}

// Observations explains the overdue ones among a node's calls, for the Node and for their pods.
func Observations(calls []mailbox.Call, state *journal.State, node string, now time.Time) (found []*messages.Observation) {
	for _, call := range calls {
		if !call.Overdue {
			continue
		}
		about := subjectOf(call, state, node)
		ofNode := warning(call, now)
		if about != nil { // a tenant's slow hook or file server is no problem of the node
			why.Hint(ofNode)
		}
		found = append(found, why.Observation(api.Key{Resource: "nodes", Name: node}, "", ofNode))
		if p, ok := about.(*corev1.Pod); ok {
			found = append(found, why.Observation(api.KeyOf(p), p.UID, warning(call, now)))
		}
	}
	return found
}

func warning(call mailbox.Call, now time.Time) *messages.Reason {
	caller := phrase.Admin("the actor "+call.Caller.Path, "the agent")
	r := why.Warn(why.Stuck(catalog.CallOverdue, "%s: %s is still waiting for it", lateness(call), caller))
	return why.Of(fmt.Sprintf("the call %q", call.Name), why.Since(r, now.Add(-call.Age), time.Time{}))
}
