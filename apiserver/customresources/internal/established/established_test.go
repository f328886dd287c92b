package established

import (
	"testing"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/model"
)

// Kubernetes delays creates just after a CRD is established, so that other API servers can catch up. A single node
// avoids that by backdating the condition. A second call must not backdate it further.
func TestOnlyASingleNodeSkipsTheDelayAfterANewCRD(t *testing.T) {
	// j is an in-memory datastore. Only the number of Nodes in it matters, so join stores a dummy value.
	j := model.New(model.Options{Decode: api.Decode})
	join := func(name string) {
		t.Helper()
		now := j.Hub().Snapshot()
		if err := j.Propose(t.Context(), journal.Entry{
			Epoch: journal.Epoch{Incarnation: now.Incarnation(), Term: 1}, Base: now.Seq(),
			Changes: []journal.Change{{Key: api.Key{Resource: "nodes", Name: name}, Value: []byte{1}}},
		}); err != nil {
			t.Fatal(err)
		}
	}
	// backdatedBy returns by how much SkipDelay backdates a CRD.
	backdatedBy := func(ago time.Duration) time.Duration {
		t.Helper()
		established := time.Now().Add(-ago)
		d := &apiextensionsv1.CustomResourceDefinition{}
		d.Status.Conditions = []apiextensionsv1.CustomResourceDefinitionCondition{{
			Type: apiextensionsv1.Established, Status: apiextensionsv1.ConditionTrue, LastTransitionTime: metav1.NewTime(established),
		}}
		shown := SkipDelay(j.Hub(), SkipDelay(j.Hub(), d))
		if !d.Status.Conditions[0].LastTransitionTime.Time.Equal(established) {
			t.Error("the shared CRD was modified")
		}
		return established.Sub(shown.Status.Conditions[0].LastTransitionTime.Time)
	}
	join("n1")
	if got := backdatedBy(0); got != newCRDDelay {
		t.Errorf("single node: backdated by %s, want the whole pause", got)
	}
	if got := backdatedBy(time.Minute); got != 0 {
		t.Errorf("single node, old CRD: backdated by %s, want 0", got)
	}
	join("n2")
	if got := backdatedBy(0); got != 0 {
		t.Errorf("two nodes: backdated by %s, want 0", got)
	}
}
