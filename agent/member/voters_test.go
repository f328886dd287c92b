package member

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/quorum"
)

// Every server here has the Raft ID 1.
func TestWhichServersAreDeparting(t *testing.T) {
	entry := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for name, annotations := range map[string]map[string]string{
		"member":      {api.JournalAnnotation: "1"},
		"unannotated": nil,
		"purged":      {api.JournalAnnotation: "1", quorum.NonVoterAnnotation: "true"},
		"replaced":    {api.JournalAnnotation: "2"},
	} {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: annotations}}
		entry.Changes = append(entry.Changes, journal.Change{Key: api.KeyOf(node), Value: must.Get(api.Encode(node))(t)})
	}
	entry.Changes = append(entry.Changes, journal.Change{Key: api.Key{Resource: "nodes", Name: "undecodable"}, Value: []byte("?")})
	hub := journal.NewHub(must.Get(journal.NewState(api.Decode).Apply(1, entry))(t))
	for name, want := range map[string]bool{
		"": false, "member": false, "unannotated": false, "undecodable": false,
		"purged": true, "replaced": true, "deleted": true,
	} {
		if got := isDeparting(hub, name, "1"); got != want {
			t.Errorf("node %q: got %t, want %t", name, got, want)
		}
	}
	if isDeparting(journal.NewHub(journal.NewState(api.Decode)), "member", "1") {
		t.Error("an empty replica makes a server departing")
	}
}
