package envelope_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/envelope"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// A Commit is a write request that a node forwards to the leader, and Committed is the response.

func pod(name, version string) *corev1.Pod {
	return &corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, ResourceVersion: version, UID: "u1", Labels: map[string]string{"a": "b"}},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
	}
}

func key(name string) api.Key { return api.Key{Resource: "pods", Namespace: "default", Name: name} }

func TestCommitRoundTrip(t *testing.T) {
	generated := pod("", "")
	generated.GenerateName = "web-"
	want := &command.Commit{ID: "node/pods#1", Author: command.Author{User: "u", Client: "c", Actor: "node/pods", Node: "n"}, Changes: []command.Change{
		{Op: command.Create, Key: key("a"), Object: pod("a", "")},
		{Op: command.Create, Key: key(""), Object: generated},
		{Op: command.Update, Key: key("b"), Object: pod("b", "7"), UID: "u1", Version: 7},
		{Op: command.Status, Key: key("c"), Object: pod("c", "9"), UID: "u1"},
		{Op: command.Delete, Key: key("d"), UID: "u2"},
		{Op: command.Purge, Key: key("e"), Version: 12},
	}}
	data, err := envelope.EncodeCommit(want)
	if err != nil {
		t.Fatal(err)
	}
	got, err := envelope.DecodeCommit(data)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

func TestCommitResultKeepsItsErrors(t *testing.T) {
	conflict := apierrors.NewConflict(schema.GroupResource{Resource: "pods"}, "b", errors.New("it moved"))
	want := &command.Committed{ID: "1", Results: []command.Result{{Object: pod("a", "11")}, {Err: conflict}, {Object: pod("c", "12"), Err: errors.New("odd")}}}
	got, err := envelope.DecodeCommitted(envelope.EncodeCommitted(want))
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(want.Results[0].Object, got.Results[0].Object); d != "" || got.ID != "1" || got.Err != nil || len(got.Results) != 3 {
		t.Errorf("the result changed in a round trip: %v %s", got, d)
	}
	if !apierrors.IsConflict(got.Results[1].Err) || got.Results[1].Err.Error() != conflict.Error() {
		t.Errorf("got %v, want the original Conflict error", got.Results[1].Err)
	}
	if got.Results[2].Err == nil || got.Results[2].Err.Error() != "odd" || got.Results[2].Object == nil {
		t.Errorf("got %+v, want the plain error together with its object", got.Results[2])
	}
	for _, err := range []error{
		journal.ErrUnknownOutcome,
		fmt.Errorf("%w: %w", journal.ErrUnknownOutcome, errors.New("disk")),
		apierrors.NewServiceUnavailable("no leader"), apierrors.NewTooManyRequests("many", 1),
		fmt.Errorf("wrapped: %w", apierrors.NewForbidden(schema.GroupResource{Resource: "pods"}, "x", errors.New("not yours"))),
	} {
		c, e := envelope.DecodeCommitted(envelope.EncodeCommitted(&command.Committed{ID: "1", Err: err}))
		if e != nil {
			t.Fatal(e)
		}
		if errors.Is(err, journal.ErrUnknownOutcome) != errors.Is(c.Err, journal.ErrUnknownOutcome) ||
			apierrors.ReasonForError(err) != apierrors.ReasonForError(c.Err) || !strings.HasSuffix(err.Error(), c.Err.Error()) {
			t.Errorf("%v became %v", err, c.Err)
		}
	}
}

// A write that is retried through another node omits the object to ask for its earlier result.
func TestUpdateWithoutObjectIsAccepted(t *testing.T) {
	data, err := envelope.EncodeCommit(&command.Commit{ID: "1", Changes: []command.Change{{Op: command.Update, Key: key("a")}}})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := envelope.DecodeCommit(data); err != nil || got.Changes[0].Object != nil || got.Changes[0].Key != key("a") {
		t.Errorf("got %+v %v, want an update without an object", got, err)
	}
}

// An annotation of envelope.Max (16 MiB) alone fills a message.
func TestOversizedMessagesAreErrors(t *testing.T) {
	big := pod("a", "1")
	big.Annotations = map[string]string{"x": strings.Repeat("x", envelope.Max)}
	_, err := envelope.EncodeCommit(&command.Commit{ID: "1", Changes: []command.Change{{Op: command.Create, Key: key("a"), Object: big}}})
	if !apierrors.IsRequestEntityTooLargeError(err) {
		t.Errorf("encode an oversized commit: got %v, want RequestEntityTooLarge", err)
	}
	data := envelope.EncodeCommitted(&command.Committed{ID: "1", Results: []command.Result{{Object: pod("b", "1")}, {Object: big}}})
	got, err := envelope.DecodeCommitted(data)
	if err != nil || len(data) > envelope.Max {
		t.Fatal("want a decodable result within Max; size and error:", len(data), err)
	}
	if got.Results[0].Err != nil || got.Results[1].Err == nil || got.Results[1].Object != nil {
		t.Errorf("got %v, want only the oversized result to fail", got.Results)
	}
}

func TestBadCommitsAreErrors(t *testing.T) {
	object, err := api.Encode(pod("a", ""))
	if err != nil {
		t.Fatal(err)
	}
	name := &messages.ObjectKey{Resource: "pods", Namespace: "default", Name: "a"}
	// Kind 1 is a creation, which needs an object. Kind 4 is a deletion, which must have none.
	for wantError, m := range map[string]*messages.CommitChanges{
		"missing ID":            {},
		"unknown operation 77":  {Id: "1", Changes: []*messages.ObjectChange{{Kind: 77, Key: name}}},
		`unknown kind "gods"`:   {Id: "1", Changes: []*messages.ObjectChange{{Kind: 4, Key: &messages.ObjectKey{Resource: "gods"}}}},
		`unknown kind ""`:       {Id: "1", Changes: []*messages.ObjectChange{{Kind: 4}}},
		"expected: true":        {Id: "1", Changes: []*messages.ObjectChange{{Kind: 1, Key: name}}},
		"expected: false":       {Id: "1", Changes: []*messages.ObjectChange{{Kind: 4, Key: name, Object: object}}},
		"decode pods/default/a": {Id: "1", Changes: []*messages.ObjectChange{{Kind: 1, Key: name, Object: []byte("nonsense")}}},
		"object pods/default/a does not match key pods/default/b": {Id: "1", Changes: []*messages.ObjectChange{{
			Kind: 1, Key: &messages.ObjectKey{Resource: "pods", Namespace: "default", Name: "b"}, Object: object,
		}}},
	} {
		data, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := envelope.DecodeCommit(data); err == nil || !strings.Contains(err.Error(), wantError) {
			t.Errorf("%v, want %q", err, wantError)
		}
	}
}

// A commit may have at most 10,000 changes (maxChanges).
func TestACommitOfVeryManyChangesIsAnError(t *testing.T) {
	m := &messages.CommitChanges{Id: "1"}
	for range 10_001 {
		m.Changes = append(m.Changes, &messages.ObjectChange{})
	}
	data, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := envelope.DecodeCommit(data); err == nil || !strings.Contains(err.Error(), "10001 changes") {
		t.Errorf("got %v, want an error with the number of changes", err)
	}
}

// Decoding such a quantity would take hours. The test overwrites a harmless quantity of the same length in the encoded
// bytes. A name that looks like a huge quantity must still be accepted.
func TestHugeQuantityIsRejected(t *testing.T) {
	const harmless = "12345678901"
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "1e23456"}, Status: corev1.NodeStatus{Capacity: corev1.ResourceList{"cpu": resource.MustParse(harmless)}}}
	data, err := envelope.EncodeCommit(&command.Commit{ID: "1", Changes: []command.Change{{Op: command.Status, Key: api.KeyOf(n), Object: n}}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := envelope.DecodeCommit(data); err != nil {
		t.Fatal(err)
	}
	for _, bad := range []string{"1e-20000000", "-.1E+900000"} {
		bad := bytes.ReplaceAll(data, []byte(harmless), []byte(bad))
		if _, err := envelope.DecodeCommit(bad); err == nil || !strings.Contains(err.Error(), "digits") {
			t.Errorf("got %v, want an error about too many digits", err)
		}
	}
}

func FuzzDecode(f *testing.F) {
	data, err := envelope.EncodeCommit(&command.Commit{ID: "1", Changes: []command.Change{{Op: command.Create, Key: key("a"), Object: pod("a", "")}}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Add(envelope.EncodeCommitted(&command.Committed{ID: "1", Results: []command.Result{{Object: pod("a", "1")}, {Err: apierrors.NewServiceUnavailable("x")}}}))
	f.Fuzz(func(t *testing.T, data []byte) {
		if c, err := envelope.DecodeCommit(data); err == nil {
			if _, err := envelope.EncodeCommit(c); err != nil {
				t.Errorf("cannot encode a decoded commit: %v", err)
			}
		}
		if c, err := envelope.DecodeCommitted(data); err == nil {
			envelope.EncodeCommitted(c)
		}
		_, _ = envelope.DecodeReached(data)
		_, _ = envelope.DecodeUnanswered(data)
	})
}
