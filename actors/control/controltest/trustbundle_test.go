package controltest_test

import (
	"slices"
	"testing"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubernetes/pkg/apis/certificates"
	"k8s.io/kubernetes/pkg/apis/certificates/validation"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/control/trustbundle"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// The controller publishes the API server's CA as a ClusterTrustBundle, repairs it, and replaces it when the CA
// changes.
func TestTheServingTrustBundleFollowsTheCA(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		newCA := func() string {
			ca, err := pki.NewCA("test", time.Now())
			if err != nil {
				t.Fatal(err)
			}
			return string(pki.InitialAuthority(ca).State.PodBundle())
		}
		ca, hub := newCA(), w.Journal.Hub()
		w.Put(&certificatesv1.ClusterTrustBundle{
			ObjectMeta: metav1.ObjectMeta{Name: "unrelated"}, Spec: certificatesv1.ClusterTrustBundleSpec{TrustBundle: newCA()},
		})
		d := trustbundle.New(hub, func() []byte { return []byte(ca) })(nil).(reconcile.Follower)
		// expectWrites runs the controller until it is idle, checks its writes and the bundle, and returns the
		// bundle's key.
		expectWrites := func(want ...command.Op) api.Key {
			t.Helper()
			var got []command.Op
			d.Changed(nil)
			for range len(want) + 1 {
				for _, c := range d.Decide(time.Time{}).Changes {
					got = append(got, c.Op)
					w.Commit(c)
				}
			}
			all := hub.List(api.ClusterTrustBundles, "")
			// The controller's bundle sorts before "unrelated", which must remain.
			if !slices.Equal(got, want) || len(all) != 2 {
				t.Fatalf("the writes %v left %d bundles, want %v and 2", got, len(all), want)
			}
			bundle := reconcile.Object(all[0]).(*certificatesv1.ClusterTrustBundle)
			internal := &certificates.ClusterTrustBundle{ObjectMeta: bundle.ObjectMeta, Spec: certificates.ClusterTrustBundleSpec(bundle.Spec)}
			err := validation.ValidateClusterTrustBundle(internal, validation.ValidateClusterTrustBundleOptions{}).ToAggregate()
			if err != nil || bundle.Spec.TrustBundle != ca {
				t.Fatalf("want a valid bundle with the current CA, got %v (%v)", bundle, err)
			}
			return all[0].Key
		}
		key := expectWrites(command.Create)
		controltest.Update(w, key, func(b *certificatesv1.ClusterTrustBundle) { b.Spec.TrustBundle = newCA() })
		expectWrites(command.Update)
		w.Delete(key)
		expectWrites(command.Create)
		// The bundle's name depends on its content, so a new CA needs a new object.
		ca += newCA()
		expectWrites(command.Create, command.Delete)
	})
}
