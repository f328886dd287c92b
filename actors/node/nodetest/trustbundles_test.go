package nodetest_test

import (
	"strings"
	"testing"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// w.Want checks a pod's phase and the state of its only container, c, whose restart count follows "#". w.Volumes is a
// fake: File(uid, volume, path) returns a file's content, and Setups counts how often volumes were written.

func TestAVolumeFollowsTrustBundles(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web", func(p *corev1.Pod) {
			source := &corev1.ClusterTrustBundleProjection{SignerName: new("example.com/a"), LabelSelector: &metav1.LabelSelector{}, Path: "ca"}
			p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
			p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
				Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{{ClusterTrustBundle: source}}},
			}}}
		}))
		w.Want("web", "Pending, c#0 ContainerCreating")
		if got := eventMessage(w, "web", "FailedMount"); !strings.Contains(got, "matched zero ClusterTrustBundles") {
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

// A pod's certificate can expire during a long grace period, so a new PodCertificateRequest must still refresh its
// volumes.
func TestATerminatingPodFollowsItsCertificateRequests(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Runtime.AddImage("stubborn:1", fake.Behaviour{IgnoreTERM: true})
		p := w.Make(nodetest.Pod("web", func(p *corev1.Pod) {
			p.Spec.Containers[0].Image = "stubborn:1"
			source := &corev1.PodCertificateProjection{SignerName: "example.com/a", KeyType: "ED25519", CredentialBundlePath: "bundle"}
			p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
			p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
				Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{{PodCertificate: source}}},
			}}}
		}))
		w.Want("web", "Running, c#0 running ready")
		w.DeletePod("web", time.Hour)
		w.Advance(time.Minute)
		for _, name := range []string{"first", "second"} {
			before := w.Volumes.Setups()
			r := &certificatesv1.PodCertificateRequest{
				ObjectMeta: metav1.ObjectMeta{
					Namespace: p.Namespace, Name: name,
					OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: p.Name, UID: p.UID}},
				},
				Spec: certificatesv1.PodCertificateRequestSpec{NodeName: nodetest.Node},
			}
			w.Commit(command.Change{Op: command.Create, Key: api.KeyOf(r), Object: r})
			w.Advance(time.Minute)
			if got := w.Volumes.Setups() - before; got != 1 {
				t.Errorf("the %s request refreshed the volumes %d times, want once", name, got)
			}
		}
		w.Advance(58 * time.Minute)
		if w.Pod("web") != nil {
			t.Error("the pod has outlived its grace period")
		}
	})
}
