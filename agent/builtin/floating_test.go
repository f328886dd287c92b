package builtin_test

import (
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/features"
)

// An annotation of kube-system pins the ingress to a floating (virtual) IP.
func TestAdmissionRefusesAnUnsafeIngressAddress(t *testing.T) {
	s := apiservertest.Start(t, nil)
	table := floating.Table{Allocations: []floating.Allocation{
		{Address: netip.MustParseAddr("192.0.2.200"), Owner: floating.API},
		{Address: netip.MustParseAddr("fd00::200"), Owner: floating.API},
	}}
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem}})
	s.Must(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: floating.Key.Namespace, Name: floating.Key.Name}, Data: table.Data()})
	client := s.Client("application/json").CoreV1()
	annotate := func(key, value string) error {
		patch := `{"metadata": {"annotations": {"` + key + `": "` + value + `"}}}`
		_, err := client.Namespaces().Patch(t.Context(), metav1.NamespaceSystem, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
		return err
	}
	pin := func(address string) error { return annotate(floating.IngressAddressAnnotation, address) }
	share := func(namespaces string) error { return annotate(floating.IngressSharingAnnotation, namespaces) }
	wantRefusal := func(address, cause string) {
		t.Helper()
		if err := pin(address); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%s: got %v, want %q", address, err, cause)
		}
	}
	wantRefusal("192.0.2.200", "is the API's address")
	wantRefusal("192.0.2.205,fd00:0::200", "is the API's address")
	wantRefusal("fd00::200%eth0", "invalid item")
	wantRefusal("::ffff:192.0.2.200", "invalid item")
	if err := pin("192.0.2.205,fd00::205"); err != nil {
		t.Error(err)
	}
	if err := share("git,mail"); err != nil {
		t.Error(err)
	}

	older := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "older"}}
	older.Status.NodeInfo.KubeletVersion = "v1.37.2+troupe.v1.0.0"
	older.Status.DeclaredFeatures = features.With(features.FloatingAddresses, features.ScaleToZero)
	s.Must(older)
	wantRefusal("192.0.2.206", "a pinned ingress address")
	if share("git,dns") == nil {
		t.Error("a namespace was added beside an older node")
	}
	for _, fewer := range []string{"git", ""} {
		if err := share(fewer); err != nil {
			t.Errorf("sharing with only %q beside an older node: %v", fewer, err)
		}
	}
	if err := pin(""); err != nil {
		t.Errorf("removing the pin beside an older node: %v", err)
	}
}
