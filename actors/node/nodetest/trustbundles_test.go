package nodetest_test

import (
	"strings"
	"testing"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
)

func TestAVolumeFollowsTrustBundles(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web", func(p *corev1.Pod) {
			source := &corev1.ClusterTrustBundleProjection{SignerName: new("example.com/a"), LabelSelector: &metav1.LabelSelector{}, Path: "ca"}
			p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
				Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{{ClusterTrustBundle: source}}},
			}}}
		}))
		w.Want("web", "Pending, c#0 ContainerCreating")
		if got := message(w, "web", "FailedMount"); !strings.Contains(got, "matched zero ClusterTrustBundles") {
			t.Errorf("event: %s", got)
		}
		add := func(name string) api.Object {
			chain, _, err := cert.GenerateSelfSignedCertKey(name, nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			ca := string(chain[strings.LastIndex(string(chain), "-----BEGIN"):])
			return w.Put(&certificatesv1.ClusterTrustBundle{
				ObjectMeta: metav1.ObjectMeta{Name: "example.com:a:" + name},
				Spec:       certificatesv1.ClusterTrustBundleSpec{SignerName: "example.com/a", TrustBundle: ca},
			})
		}
		expect := func(want int) {
			t.Helper()
			w.Advance(0)
			if got := strings.Count(w.Volumes.File(p.UID, "v", "ca"), "BEGIN"); got != want {
				t.Errorf("the file has %d certificates, want %d", got, want)
			}
			w.Want("web", "Running, c#0 running ready")
		}
		first := add("first")
		expect(1)
		add("second")
		expect(2)
		w.Delete(api.KeyOf(first))
		expect(1)
	})
}
