package pod_test

import (
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// A downward API field path yields either a value or a non-empty error.
func FuzzFieldPaths(f *testing.F) {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "n", Labels: map[string]string{"a": "b", "x/y": "z"}, Annotations: map[string]string{"a": "b"}}}
	for _, path := range []string{"metadata.name", "metadata.labels['x/y']", "metadata.annotations['a']", "metadata.labels", "status.podIPs", "spec.nodeName", "metadata.labels['", "metadata.labels['a']['b']", "status.hostIP", "metadata.uid"} {
		f.Add("v1", path)
	}
	f.Fuzz(func(t *testing.T, version, path string) {
		got, err := pod.Field(p, &corev1.ObjectFieldSelector{APIVersion: version, FieldPath: path}, pod.Machine{Name: "m"}, netip.Addr{})
		if err != nil && (got != "" || err.Error() == "") {
			t.Errorf("%q: %q and %v", path, got, err)
		}
	})
}

// Tenants write both the image name and the pull Secret.
func FuzzPullSecrets(f *testing.F) {
	f.Add("example.com/app:1", []byte(`{"auths":{"*.com/app":{"auth":"YTpi"},"https://example.com/v2/":{"username":"a","password":"b"}}}`))
	f.Add("", []byte(`{"auths":{"[":null}}`))
	f.Fuzz(func(t *testing.T, image string, config []byte) {
		keys, _ := pod.ParseKeyring(config)
		secret := &corev1.Secret{Type: corev1.SecretTypeDockerConfigJson, Data: map[string][]byte{corev1.DockerConfigJsonKey: config}}
		if auths, _ := pod.Credentials(image, []*corev1.Secret{secret}, keys); len(auths) == 0 {
			t.Error("there is nothing to try, not even an anonymous pull")
		}
	})
}
