package reasons_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

func key(name string) api.Key { return api.Key{Resource: "pods", Namespace: "default", Name: name} }

// explainWith explains pod a, given the actors' responses by path. Actors are the agent's components, which "troupe
// why" queries. The result has "SUBJECT TEXT STATE" for the reason and each cause; the state "silent" means that there
// was no response. agent connects to another node.
func explainWith(says map[string]*messages.Reason, agent func(string) (reasons.Agent, error)) string {
	d := reasons.Deps{
		Node: "n1", Leader: func() string { return "n1" }, Agent: agent,
		Hub: func() *journal.Hub { return journal.NewHub(journal.NewState(api.Decode)) },
		Actor: func(_ context.Context, path string, _ api.Key) (*messages.Reason, error) {
			if r, ok := says[path]; ok {
				return r, nil
			}
			return nil, supervise.ErrUnknown
		},
	}
	var all []string
	var read func(*messages.Reason)
	read = func(r *messages.Reason) {
		all = append(all, r.Subject+" "+r.Text+" "+strings.ToLower(strings.TrimPrefix(r.State.String(), "REASON_STATE_")))
		for _, c := range r.Causes {
			read(c)
		}
	}
	read(d.Why(context.Background(), key("a")))
	return strings.Join(all, ", ")
}

// own, followed by a pod's name, is the path of that pod's actor.
const own = "control/controllers/pods/default."

// why.Actor refers the query to another actor, why.Object to another object's actor, and why.On to another node.
// why.For adds causes. The garbage collector responds for an object without an actor. Waiting for a stuck cause counts
// as stuck.
func TestWhyFollowsReferencesBetweenActors(t *testing.T) {
	away := func(string) (reasons.Agent, error) { return nil, errors.New("no route") }
	for _, c := range []struct {
		name string
		says map[string]*messages.Reason
		want string
	}{
		{"its actor", map[string]*messages.Reason{own + "a": why.Done("is ready")}, "pod a is ready done"},
		{"one without an opinion", map[string]*messages.Reason{own + "a": nil}, "pod a waits for nothing that Troupe tracks done"},
		{"the collector, where there is none", map[string]*messages.Reason{why.Garbage: why.Done("waits for nothing")}, "pod a waits for nothing done"},
		{"another one in its place", map[string]*messages.Reason{own + "a": why.Actor("x", key("a")), "x": why.Stuck("Test", "is stuck")}, "pod a is stuck stuck"},
		{"one who refers to himself", map[string]*messages.Reason{own + "a": why.Actor(own+"a", key("a"))}, "pod a has an unknown status: its actors did not respond in time silent"},
		{"in a circle", map[string]*messages.Reason{
			own + "a": why.For(why.Waiting("Test", "waits for b"), why.Object(key("b"))),
			own + "b": why.For(why.Waiting("Test", "waits for a"), why.Object(key("a"))),
		}, "pod a waits for b waiting, pod b waits for a waiting"},
		{"the worst first, and not what is well", map[string]*messages.Reason{
			own + "a": why.For(why.Waiting("Test", "waits"), why.Object(key("b")), why.Object(key("c")), why.Object(key("d"))),
			own + "b": why.Done("is ready"), own + "c": why.Waiting("Test", "begins"), own + "d": why.Stuck("Test", "is stuck"),
		}, "pod a waits stuck, pod d is stuck stuck, pod c begins waiting"},
		{"a machine that is away", map[string]*messages.Reason{own + "a": why.On("n2", why.Actor(why.Pods, key("a")))}, "pod a has an unknown status: it is managed on node n2, which is not responding: no route silent"},
		{"with words that would act on a terminal", map[string]*messages.Reason{own + "a": why.Stuck("Test", "says \x1b[2J\nand %s", "\u202eback")}, `pod a says \x1b[2J and \u202eback stuck`},
	} {
		if got := explainWith(c.says, away); got != c.want {
			t.Errorf("%s: %s\nwant %s", c.name, got, c.want)
		}
	}
}

// b is stuck, d is older than a, and the ready c is not listed.
func TestAListHasTheWorstFirstAndThenTheOldest(t *testing.T) {
	says := map[string]*messages.Reason{"a": why.Waiting("Test", "begins"), "b": why.Stuck("Test", "is stuck"), "c": why.Done("is ready"), "d": why.Waiting("Test", "begins")}
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for age, name := range []string{"a", "b", "c", "d"} {
		value, err := api.Encode(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, CreationTimestamp: metav1.Unix(int64(100-age), 0)}})
		if err != nil {
			t.Fatal(err)
		}
		e.Changes = append(e.Changes, journal.Change{Key: key(name), Value: value})
	}
	state, err := journal.NewState(api.Decode).Apply(1, e)
	if err != nil {
		t.Fatal(err)
	}
	list, err := reasons.New(reasons.Deps{
		Node: "n1", Leader: func() string { return "n1" }, Hub: func() *journal.Hub { return journal.NewHub(state) },
		Actor: func(_ context.Context, _ string, about api.Key) (*messages.Reason, error) {
			return says[about.Name], nil
		},
	}).ListReasons(t.Context(), &messages.ListReasons{})
	got := ""
	for _, r := range list.GetReasons() {
		got += r.Name
	}
	if got != "bda" || err != nil {
		t.Errorf("the order is %q: %v", got, err)
	}
}
