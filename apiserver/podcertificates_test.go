package apiserver_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/loopback"
	"github.com/troupe-sh/troupe/internal/must"
)

const podSigner = "example.com/pods"

var podKey = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))

// requestOfNode creates a node, a ServiceAccount and a pod with that name, and returns the node's valid request.
func requestOfNode(t *testing.T, s *apiservertest.Server, name string) *certificatesv1.PodCertificateRequest {
	t.Helper()
	node := s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{pki.MachineAnnotation: "id"}}})
	account := must.Get(s.Client("").CoreV1().ServiceAccounts("default").Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: name}}, createOptions))(t)
	pod := must.Get(s.Client("").CoreV1().Pods("default").Create(t.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		ServiceAccountName: name, NodeName: name, Containers: []corev1.Container{{Name: "c", Image: "i"}},
		Volumes: []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{
			{PodCertificate: &corev1.PodCertificateProjection{SignerName: podSigner, KeyType: "ED25519", CredentialBundlePath: "bundle"}},
		}}}}},
	}}, createOptions))(t)
	r := &certificatesv1.PodCertificateRequest{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "req-", OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: name, UID: pod.UID}}},
		Spec: certificatesv1.PodCertificateRequestSpec{
			SignerName: podSigner, PodName: name, PodUID: pod.UID, ServiceAccountName: name, ServiceAccountUID: account.UID,
			NodeName: types.NodeName(name), NodeUID: node.GetUID(),
			StubPKCS10Request: must.Get(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, podKey))(t),
		},
	}
	return r
}

// grantCertificates gives the user "signer" a verb on a resource of certificates.k8s.io.
func grantCertificates(t *testing.T, s *apiservertest.Server, verb, resource string, names ...string) {
	t.Helper()
	meta, roles := metav1.ObjectMeta{Name: verb + strings.ReplaceAll(resource, "/", "")}, s.Client("").RbacV1()
	must.Get(roles.ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{ObjectMeta: meta, Rules: []rbacv1.PolicyRule{
		{Verbs: []string{verb}, APIGroups: []string{certificatesv1.GroupName}, Resources: []string{resource}, ResourceNames: names},
	}}, createOptions))(t)
	binding := roleBinding("ClusterRole", meta.Name, "signer")
	must.Get(roles.ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{ObjectMeta: meta, RoleRef: binding.RoleRef, Subjects: binding.Subjects}, createOptions))(t)
}

func TestANodeRequestsCertificatesOnlyForItsOwnPods(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	own, other := requestOfNode(t, s, "n2"), requestOfNode(t, s, "n3")
	// A node's UID as a user is the machine ID in its Node's annotation. The client calls the handlers in-process.
	who := &user.DefaultInfo{Name: "system:node:n2", UID: "id", Groups: []string{user.NodesGroup, user.AllAuthenticated}}
	node := must.Get(kubernetes.NewForConfig(loopback.Config(s.API.Handles, who, "test")))(t)
	requests := node.CertificatesV1().PodCertificateRequests("default")
	created := must.Get(requests.Create(t.Context(), own, createOptions))(t)
	must.Get(node.CoreV1().ServiceAccounts("default").Get(t.Context(), "n2", metav1.GetOptions{}))(t)

	forbidden := func(what string, err error) {
		t.Helper()
		if !apierrors.IsForbidden(err) {
			t.Errorf("%s: %v, want Forbidden", what, err)
		}
	}
	type request = certificatesv1.PodCertificateRequest
	for what, change := range map[string]func(*request){
		"another node's name":    func(r *request) { r.Spec.NodeName = other.Spec.NodeName },
		"another node's UID":     func(r *request) { r.Spec.NodeUID = other.Spec.NodeUID },
		"another pod's UID":      func(r *request) { r.Spec.PodUID = other.Spec.PodUID },
		"a missing pod":          func(r *request) { r.Spec.PodName = "none" },
		"another account's name": func(r *request) { r.Spec.ServiceAccountName = "n3" },
		"another account's UID":  func(r *request) { r.Spec.ServiceAccountUID = other.Spec.ServiceAccountUID },
		"another signer":         func(r *request) { r.Spec.SignerName = "example.com/other" },
		"another owner":          func(r *request) { r.OwnerReferences = other.OwnerReferences },
		"a finalizer":            func(r *request) { r.Finalizers = []string{"example.com/stay"} },
		"another node's pod": func(r *request) {
			other.DeepCopyInto(r)
			r.Spec.NodeName, r.Spec.NodeUID = own.Spec.NodeName, own.Spec.NodeUID
		},
	} {
		r := own.DeepCopy()
		change(r)
		_, err := requests.Create(t.Context(), r, createOptions)
		forbidden(what, err)
	}
	_, err := requests.UpdateStatus(t.Context(), created, metav1.UpdateOptions{})
	forbidden("writing the status", err)
	_, err = requests.List(t.Context(), metav1.ListOptions{})
	forbidden("listing requests", err)
	_, err = node.CoreV1().ServiceAccounts("default").Get(t.Context(), "n3", metav1.GetOptions{})
	forbidden("reading another pod's account", err)
}

func TestOnlyItsSignerDecidesOnAPodCertificateRequest(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	root := s.Client("").CertificatesV1().PodCertificateRequests("default")
	r := must.Get(root.Create(t.Context(), requestOfNode(t, s, "n2"), createOptions))(t)
	for signer, want := range map[string]int{podSigner: 1, "example.com/other": 0} {
		found := must.Get(root.List(t.Context(), metav1.ListOptions{FieldSelector: "spec.signerName=" + signer}))(t)
		if len(found.Items) != want {
			t.Errorf("%s has %d requests, want %d", signer, len(found.Items), want)
		}
	}
	r.Status.Conditions = []metav1.Condition{{Type: certificatesv1.PodCertificateRequestConditionTypeDenied, Status: metav1.ConditionTrue, Reason: "Policy", LastTransitionTime: metav1.Now()}}
	requests := impersonate(t, s, "signer").CertificatesV1().PodCertificateRequests("default")
	grantCertificates(t, s, "update", "podcertificaterequests/status")
	if _, err := requests.UpdateStatus(t.Context(), r, metav1.UpdateOptions{}); err == nil || !strings.Contains(err.Error(), "sign") || !strings.Contains(err.Error(), podSigner) {
		t.Errorf("without the verb sign: %v", err)
	}
	grantCertificates(t, s, "sign", "signers", podSigner)
	must.Get(requests.UpdateStatus(t.Context(), r, metav1.UpdateOptions{}))(t)
}

func TestOnlyItsSignerAttestsATrustBundle(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	ca := must.Get(cert.NewSelfSignedCACert(cert.Config{CommonName: "ca"}, podKey))(t)
	bundle := &certificatesv1.ClusterTrustBundle{
		ObjectMeta: metav1.ObjectMeta{Name: "example.com:pods:a"},
		Spec:       certificatesv1.ClusterTrustBundleSpec{SignerName: podSigner, TrustBundle: string(pem.EncodeToMemory(&pem.Block{Type: cert.CertificateBlockType, Bytes: ca.Raw}))},
	}
	bundles := impersonate(t, s, "signer").CertificatesV1().ClusterTrustBundles()
	grantCertificates(t, s, "create", "clustertrustbundles")
	if _, err := bundles.Create(t.Context(), bundle, createOptions); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "attest") {
		t.Errorf("without the verb attest: %v", err)
	}
	grantCertificates(t, s, "attest", "signers", podSigner)
	must.Get(bundles.Create(t.Context(), bundle, createOptions))(t)
}
