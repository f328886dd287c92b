package datadir

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// A restored state can predate a feature that the data directory already requires. It must then require both its own
// features and that one, or the cluster would admit agents that are too old. A state lists its features in an
// annotation of the Namespace kube-system (features.Holder).
func TestAnOlderStateGetsTheFeaturesOfTheDataDirectory(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	d := &Dir{Dirs: agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}}
	check(d.Write(agentdirs.Settings{Node: "a"}))
	check(d.Require("v1", string(features.Kubernetes137)))
	value, err := api.Encode(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
		Name: features.Holder.Name, Annotations: map[string]string{features.Annotation: string(features.WireGuard)},
	}})
	check(err)
	older, err := journal.NewState(api.Decode).Apply(1, journal.Entry{
		Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Changes: []journal.Change{{Key: features.Holder, Value: value}},
	})
	check(err)

	amended, err := d.keepRequiredFeatures(older)
	check(err)
	if got, want := features.Enabled(amended), []string{string(features.Kubernetes137), string(features.WireGuard)}; !slices.Equal(got, want) {
		t.Errorf("the state requires %v, want %v", got, want)
	}
}
