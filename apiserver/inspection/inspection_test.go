package inspection

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// created is the creation time of the namespace team.
var created = time.Unix(1000, 0)

// teamViewer returns a user who can read the pods of the namespace team. The hub holds the cluster state.
func teamViewer(t *testing.T) (*journal.Hub, *rights.Viewer) {
	t.Helper()
	meta := metav1.ObjectMeta{Namespace: "team", Name: "ann"}
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for _, o := range []api.Object{
		&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "team", CreationTimestamp: metav1.NewTime(created)}},
		&rbacv1.Role{ObjectMeta: meta, Rules: []rbacv1.PolicyRule{{Verbs: []string{"get", "list"}, APIGroups: []string{""}, Resources: []string{"pods"}}}},
		&rbacv1.RoleBinding{ObjectMeta: meta, RoleRef: rbacv1.RoleRef{Kind: "Role", Name: "ann"}, Subjects: []rbacv1.Subject{{Kind: "User", Name: "ann"}}},
	} {
		value, err := api.Encode(o)
		if err != nil {
			t.Fatal(err)
		}
		e.Changes = append(e.Changes, journal.Change{Key: api.KeyOf(o), Value: value})
	}
	state, err := journal.NewState(api.Decode).Apply(1, e)
	if err != nil {
		t.Fatal(err)
	}
	hub := journal.NewHub(state)
	return hub, rights.New(rights.Config{Objects: hub}).Viewer(t.Context(), &user.DefaultInfo{Name: "ann"})
}

// A user sees the spans about readable objects (3 and 4), their ancestors, and the descendants that concern no hidden
// object (5). Other objects' names are removed, and so are error texts that could contain them. A span's Who is the
// path of a component, in which "team.web" stands for the pod team/web.
func TestATraceOmitsOtherNamespaces(t *testing.T) {
	hub, v := teamViewer(t)
	span := func(id, parent, who, what string, objects ...string) *messages.Span {
		return &messages.Span{Span: []byte(id), Parent: []byte(parent), Who: who, What: what, Objects: objects, Error: "error " + id, Begin: timestamppb.New(created)}
	}
	var got []string
	for _, s := range New(Config{Hub: hub}).visibleSpans(v, []*messages.Span{
		span("1", "", "api", "DELETE pods/other/payroll"),
		span("2", "1", "control/controllers/pods/other.payroll", "changed"),
		span("3", "2", "control/registry", "commit", "pods/other/payroll", "pods/team/web", "secrets/team/key"),
		span("4", "3", "node/pods/team.web/c", "start"),
		span("5", "4", "node/images", "pull"),
		span("6", "3", "node/pods/other.payroll", "stop"),
		span("7", "3", "control/registry", "commit", "pods/other/payroll"),
	}) {
		got = append(got, fmt.Sprint(s.Who, " ", s.What, " ", s.Objects, " ", s.Error))
	}
	want := []string{
		"api DELETE [] failed",
		"control/controllers/pods changed [] failed",
		"control/registry commit [pods/team/web] failed",
		"node/pods/team.web/c start [] error 4",
		"node/images pull [] failed",
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

func TestATraceOmitsAnEarlierNamespaceOfTheSameName(t *testing.T) {
	hub, v := teamViewer(t)
	for at, want := range map[time.Time]int{created.Add(-time.Second): 0, created: 3} {
		begin := timestamppb.New(at)
		got := New(Config{Hub: hub}).visibleSpans(v, []*messages.Span{
			{Span: []byte("1"), Begin: begin, Who: "api", What: "DELETE pods/team/web"},
			{Span: []byte("2"), Begin: begin, Who: "control/registry", Objects: []string{"pods/team/web"}},
			{Span: []byte("3"), Begin: begin, Who: "node/pods/team.web"},
		})
		if len(got) != want {
			t.Errorf("%s after the namespace's creation: got %v, want %d spans", at.Sub(created), got, want)
		}
	}
}

type fixedHistory struct {
	messages.UnimplementedHistoryServer
	changes []*messages.PastChange
}

func (h fixedHistory) ListChanges(context.Context, *messages.ListChanges) (*messages.ChangeList, error) {
	return &messages.ChangeList{Changes: h.changes}, nil
}

func TestTheHistoryOmitsWhatTheUserCannotRead(t *testing.T) {
	_, v := teamViewer(t)
	change := func(resource, namespace, name string, after time.Duration) *messages.PastChange {
		return &messages.PastChange{
			Key: &messages.ObjectKey{Resource: resource, Namespace: namespace, Name: name}, Time: timestamppb.New(created.Add(after)),
			Author: &messages.Author{User: "system:serviceaccount:other:payroll"},
		}
	}
	h := History{Viewer: func(context.Context) *rights.Viewer { return v }, HistoryServer: fixedHistory{changes: []*messages.PastChange{
		change("pods", "team", "web", time.Second),
		change("pods", "team", "of-an-earlier-namespace", -time.Second),
		change("secrets", "team", "key", time.Second),
		change("pods", "other", "payroll", time.Second),
		change("nodes", "", "n1", time.Second),
	}}}
	list, err := h.ListChanges(t.Context(), &messages.ListChanges{})
	if err != nil || len(list.Changes) != 1 || list.Changes[0].Key.Name != "web" || list.Changes[0].Author.User != "(a ServiceAccount of another namespace)" {
		t.Errorf("got %v, %v; want only web's change, with its author hidden", list, err)
	}
}
