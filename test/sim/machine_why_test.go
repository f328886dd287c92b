package sim

import (
	"context"
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/messages"
)

// wonder makes the client actor send a request, such as a "why" query, to another actor. The client actor (startClient
// in machine_user_test.go) stores the response in answer.
type wonder struct {
	about   *actor.PID
	message any
	answer  any // nil until the response arrives
}

// ask queries an actor, and runs the world until the response arrives, the agent crashes or wait has passed.
func (m *machine) ask(to *actor.PID, message any, wait time.Duration) (any, error) {
	w, life := &wonder{about: to, message: message}, m.host.life
	m.host.Send("user/client", w)
	m.w.Until(wait, func() bool { return w.answer != nil || life.over() })
	if w.answer == nil {
		return nil, actor.ErrTimeout
	}
	return w.answer, nil
}

// queryWhy runs "troupe why" on a random object. Under any fault, it must get an explanation that reports no bug. The
// command explains an object's state as a tree of reasons, which it collects from actors. m is a node that serves the
// API, and the variable "besides" has the other running agents.
func (u *user) queryWhy() {
	m := u.c.api()
	if m == nil {
		return
	}
	resource := pick(u.w, []string{"pods", "pods", "pods", "services", "replicationcontrollers", "replicasets.apps", deployments, "namespaces", "nodes"})
	all := u.c.hub().List(resource, "")
	if len(all) == 0 {
		return
	}
	var besides []*agent.Agent
	for _, other := range u.c.machines {
		if other != m && other.agent != nil && other.host.Up() {
			besides = append(besides, other.agent)
		}
	}
	key := pick(u.w, all).Key
	r := m.agent.WhyObject(context.Background(), key, besides...)
	var check func(r *messages.Reason)
	check = func(r *messages.Reason) {
		if r.Text == "" || r.State == messages.ReasonState_REASON_STATE_UNSPECIFIED || strings.Contains(r.Text, "bug") {
			u.w.Failf("user: why %s: %s %s (%s)", key, r.Subject, r.Text, r.State)
		}
		for _, c := range r.Causes {
			check(c)
		}
	}
	check(r)
	u.w.Note("user: why %s: %s", key, r.Text)
}
