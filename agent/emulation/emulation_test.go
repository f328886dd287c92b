package emulation

import (
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metricsv1 "k8s.io/metrics/pkg/apis/metrics/v1"

	"github.com/troupe-sh/troupe/actors/control/trustbundle"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// The emulated version belongs to the process, so these tests do not run in parallel.

func newDataDirectory(t *testing.T) agentdirs.Dirs {
	t.Helper()
	dirs := agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}
	if err := dirs.Write(agentdirs.Settings{Node: "s2"}); err != nil {
		t.Fatal(err)
	}
	return dirs
}

// selectVersion returns the Kubernetes version that an agent would start with. unrecorded are features that the cluster
// requires but the data directory does not list yet.
func selectVersion(t *testing.T, dirs agentdirs.Dirs, unrecorded ...string) kubeversion.Minor {
	t.Helper()
	if err := Select(dirs, unrecorded, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	return kubescheme.Emulated()
}

func TestLatestIsTheVersionOfTheLibraries(t *testing.T) {
	if linked := kubescheme.EffectiveVersion().BinaryVersion().Minor(); kubeversion.Minor(linked) != kubeversion.Latest {
		t.Errorf("the libraries have Kubernetes 1.%d, but kubeversion.Latest is %s: see docs/internals/extending.md", linked, kubeversion.Latest)
	}
}

// An upgraded cluster emulates the previous Kubernetes version until "troupe upgrade --confirm", so that it can still
// be downgraded. The four kinds and the field clusterTrustBundle are enabled only in the latest version.
func TestOnlyANewClusterHasTheKindsAndFieldsOfTheLatestVersion(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}, Spec: corev1.PodSpec{
		Containers: []corev1.Container{{Name: "web", Image: "web"}},
		Volumes: []corev1.Volume{{Name: "roots", VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{
			Sources: []corev1.VolumeProjection{{ClusterTrustBundle: &corev1.ClusterTrustBundleProjection{Name: new("roots"), Path: "roots.pem"}}},
		}}}},
	}}
	for name, c := range map[string]struct {
		required   []string
		unserved   []string
		keepsField bool
	}{
		"upgraded": {unserved: []string{"ClusterTrustBundle", "PodCertificateRequest", "DeviceTaintRule", "StorageVersionMigration"}},
		"new":      {required: features.OfNewCluster(), keepsField: true},
	} {
		selectVersion(t, newDataDirectory(t), c.required...)
		var unserved []string
		for _, k := range api.Kinds() {
			if !kubescheme.Serves(k) {
				unserved = append(unserved, k.Kind)
			}
		}
		if !slices.Equal(unserved, c.unserved) {
			t.Errorf("%s cluster: the kinds %v are not served, want %v", name, unserved, c.unserved)
		}
		prepared, err := strategy.Prepare(pod)
		if err != nil {
			t.Fatal(err)
		}
		if kept := prepared.(*corev1.Pod).Spec.Volumes[0].Projected.Sources[0].ClusterTrustBundle != nil; kept != c.keepsField {
			t.Errorf("%s cluster: the field clusterTrustBundle is kept: %t", name, kept)
		}
	}
}

// The annotation of the Namespace confirms the new version. Servers then restart one at a time to keep their quorum, so
// s2 waits until s1 reports that version. store writes to the hub, the node's replica of the cluster state.
// JournalAnnotation, a Raft ID, marks a Node as a server.
func TestAServerRestartsInItsTurnAfterTheConfirmation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dirs, hub := newDataDirectory(t), journal.NewHub(journal.NewState(api.Decode))
		store := func(o api.Object) {
			t.Helper()
			value, err := api.Encode(o)
			if err != nil {
				t.Fatal(err)
			}
			entry := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Base: hub.Seq(), Changes: []journal.Change{{Key: api.KeyOf(o), Value: value}}}
			next, err := hub.Snapshot().Apply(1, entry)
			if err != nil {
				t.Fatal(err)
			}
			hub.Publish(next)
			synctest.Wait()
		}
		server := func(name string, version kubeversion.Minor) *corev1.Node {
			annotations := map[string]string{api.JournalAnnotation: name, kubeversion.Annotation: version.String()}
			return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: annotations}}
		}
		exits := make(chan error, 1)
		running := selectVersion(t, dirs)
		go func() {
			if err := Service("s2", dirs, hub, func(err error) { exits <- err }).Run(t.Context()); err != nil {
				t.Error(err)
			}
		}()

		store(server("s2", running))
		store(server("s1", running))
		store(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
			Name: features.Holder.Name, Annotations: map[string]string{features.Annotation: kubeversion.Latest.Feature()},
		}})
		if len(exits) > 0 {
			t.Fatalf("s2 exited before s1 had restarted: %v", <-exits)
		}

		store(server("s1", kubeversion.Latest))
		if _, restarts := errors.AsType[lifecycle.RestartError](<-exits); !restarts {
			t.Error("the agent exited without asking for a restart")
		}
		if next := selectVersion(t, dirs); next != kubeversion.Latest {
			t.Errorf("the next agent behaves as Kubernetes %s", next)
		}
	})
}

func TestOnlyTheLatestVersionHasTheServingTrustBundleAndStableMetrics(t *testing.T) {
	for want, required := range map[bool][]string{false: nil, true: features.OfNewCluster()} {
		version := selectVersion(t, newDataDirectory(t), required...)
		d := trustbundle.New(journal.NewHub(journal.NewState(api.Decode)), func() []byte { return []byte("CA") })(nil).(reconcile.Follower)
		d.Reset()
		if got := len(d.Decide(time.Time{}).Changes) > 0; got != want {
			t.Errorf("Kubernetes %s publishes the bundle: %t", version, got)
		}
		if got := kubescheme.ServesVersion(metricsv1.SchemeGroupVersion); got != want {
			t.Errorf("Kubernetes %s serves metrics.k8s.io/v1: %t", version, got)
		}
	}
}
