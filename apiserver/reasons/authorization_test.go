package reasons_test

import (
	"bytes"
	"errors"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/messages"
)

// "troupe why" gets a reason from the actor (the controller) of each object. A reason's text consists of typed parts,
// such as an object's name or a log line (phrase.LastOutput), which are authorized separately. The user of serve
// (inquiry_test.go) can read only the given resources in the namespace team. flatten joins a reason and its causes with
// " | ".

// explainPod returns what a user without pods/log sees of a pod whose actor reports says.
func explainPod(t *testing.T, says *messages.Reason, objects ...api.Object) *messages.Reason {
	t.Helper()
	s := serve(t, []string{"pods", "events"}, map[string]*messages.Reason{"x": says, "n2": why.Stuck("NodeUnreachable", "is down")}, append(objects, &corev1.Pod{ObjectMeta: meta("team", "x")})...)
	r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: "pods", Namespace: "team", Name: "x"})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// "payroll" is the hidden word. 99 is a part kind and a protobuf field that only a newer agent knows. An older agent
// sends no parts, so all of its text is hidden.
func TestNoFieldCarriesWhatAUserCannotRead(t *testing.T) {
	assigned, newer := why.Stuck("Test", "fails"), why.Stuck("Test", "fails")
	assigned.Text += " for payroll"
	newer.Parts = append(newer.Parts, &messages.TextPart{Kind: 99, Text: "payroll"}, &messages.TextPart{Text: "payroll"})
	newer.ProtoReflect().SetUnknown(protowire.AppendString(protowire.AppendTag(nil, 99, protowire.BytesType), "payroll"))
	const untyped = "has a status that only an administrator can see until all nodes are upgraded"
	older := func() *messages.Reason {
		return &messages.Reason{State: messages.ReasonState_REASON_STATE_STUCK, Text: "waits for payroll"}
	}
	for name, c := range map[string]struct {
		says *messages.Reason
		want string
	}{
		"a deleted object":      {why.Stuck("Test", "needs %s", api.Key{Resource: "pods", Namespace: "payroll", Name: "a"}), "needs (in another namespace)"},
		"its own namespace":     {why.Stuck("Test", "needs %s", phrase.Name(api.Key{Resource: "secrets", Namespace: "team", Name: "payroll"})), "needs (name hidden)"},
		"an error":              {why.Stuck("Test", "fails: %v", errors.New("payroll")), "fails: (an administrator can see the error)"},
		"a log line":            {why.Stuck("Test", "fails%s", phrase.LastOutput("payroll")), "fails"},
		"an assignment to Text": {assigned, "fails"},
		"a newer agent":         {newer, "fails"},
		"an older agent":        {why.For(older(), why.Of("container c", older())), untyped + " | container c " + untyped},
	} {
		r := explainPod(t, c.says)
		wire, err := proto.Marshal(r)
		if err != nil || bytes.Contains(wire, []byte("payroll")) || flatten(r) != "pod x "+c.want || r.Code == "" || r.Severity != messages.Severity_SEVERITY_ERROR {
			t.Errorf("%s: %v, %v; want %s", name, r, err, c.want)
		}
	}
}

// Each text imitates Troupe's own wording or a format string, and must come out unchanged.
func TestUsersTextIsNotInterpreted(t *testing.T) {
	for _, text := range []string{"is managed by the actor a", "a; last output: b", `"troupe volume move x"`, "%s %[1]v {0}", "is a cause, but you do not have permission to read it"} {
		r := explainPod(t, why.For(why.Waiting("Test", "waits"), why.Of("c", why.Stuck("Test", "%s%s", text, phrase.LastOutput("key")))))
		if got := rootcause.Text(r); got != "c "+text {
			t.Errorf("got %q, want %q", got, text)
		}
		r = why.Stuck("Test", "%s%s", text, phrase.LastOutput("2"))
		why.Append(r, "!")
		r.Output = []string{"1", "2"}
		if got, _ := rootcause.SplitOutput(r); got != text+"!" {
			t.Errorf("above the log lines: %q, want %q", got, text+"!")
		}
	}
}

// An event that repeats the reason is omitted. If hidden text counted, a user could guess a log line by writing events.
func TestEventsAreNotComparedWithHiddenText(t *testing.T) {
	event := &corev1.Event{
		ObjectMeta: meta("team", "x.1"), Type: corev1.EventTypeWarning, Reason: "Guess", Message: "pay", LastTimestamp: metav1.Now(),
		InvolvedObject: corev1.ObjectReference{UID: meta("team", "x").UID},
	}
	if r := explainPod(t, why.Stuck("Test", "fails%s", phrase.LastOutput("payroll")), event); len(r.Causes) != 1 {
		t.Errorf("the missing event reveals the log line: %v", r)
	}
	if r := explainPod(t, why.Stuck("Test", "cannot pay"), event); len(r.Causes) != 0 {
		t.Errorf("the event repeats the reason: %v", r)
	}
}

// AskActor is the call between agents. Typed declares that the caller authorizes the parts.
func TestOnlyCallersThatAuthorizePartsGetThem(t *testing.T) {
	for _, typed := range []bool{false, true} {
		says := why.For(why.Waiting("Test", "waits"), why.Of("c", why.Stuck("Test", "fails%s", phrase.LastOutput("key"))))
		r, err := serve(t, nil, map[string]*messages.Reason{"x": says}).AskActor(t.Context(), &messages.AskActor{Path: "control/a", Name: "x", Typed: typed})
		if err != nil || r.Causes[0].Text != "fails; last output: key" || (len(r.Parts) > 0) != typed || (len(r.Causes[0].Parts) > 0) != typed {
			t.Errorf("typed %t: %v, %v", typed, r, err)
		}
	}
}

// The node n2 is down (see explainPod). The user cannot read it, so its code is hidden, but its severity counts.
func TestAReasonIsAsSevereAsItsCauses(t *testing.T) {
	for want, cause := range map[messages.Severity]*messages.Reason{
		messages.Severity_SEVERITY_INFO:    why.Done("is ready"),
		messages.Severity_SEVERITY_WARNING: why.Warn(why.Stuck("Test", "is degraded")),
		messages.Severity_SEVERITY_ERROR:   why.Object(api.Key{Resource: "nodes", Name: "n2"}),
	} {
		r := explainPod(t, why.For(why.Waiting("NotReady", "waits"), cause))
		if r.Severity != want || r.Code != "NotReady" || cause.Resource != "" && r.Causes[0].Code != rootcause.Hidden {
			t.Errorf("%v, want %s", r, want)
		}
	}
}
