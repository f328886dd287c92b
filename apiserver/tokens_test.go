package apiserver_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/loopback"
	"github.com/troupe-sh/troupe/internal/must"
)

const account = "system:serviceaccount:default:robot"

// createRobotPod creates a ServiceAccount and returns its pod on node n1.
func createRobotPod(t testing.TB, s *apiservertest.Server) *corev1.Pod {
	t.Helper()
	must.Get(s.Client("application/json").CoreV1().ServiceAccounts("default").Create(t.Context(),
		&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "robot"}}, createOptions))(t)
	return s.Must(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "p"}, Spec: corev1.PodSpec{
		ServiceAccountName: "robot", NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}},
		Volumes: []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{
			{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}}, {ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "bank", Audience: "bank"}},
		}}}}},
	}}).(*corev1.Pod)
}

func tokenRequestFor(p *corev1.Pod, audiences ...string) *authenticationv1.TokenRequest {
	return &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		Audiences: audiences, BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: p.Name, UID: p.UID},
	}}
}

// tokenClient returns a client that sends a bearer token.
func tokenClient(t *testing.T, s *apiservertest.Server, token string) *kubernetes.Clientset {
	t.Helper()
	c := s.Config()
	c.BearerToken = token
	return must.Get(kubernetes.NewForConfig(c))(t)
}

// A client on the unix socket is root only if it sends no token.
func TestATokenAuthenticatesItsAccountEvenOnTheSocket(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	pod := createRobotPod(t, s)
	root := s.Client("application/json")
	issued := must.Get(root.CoreV1().ServiceAccounts("default").CreateToken(t.Context(), "robot", tokenRequestFor(pod), createOptions))(t)

	c := tokenClient(t, s, issued.Status.Token)
	me := must.Get(c.AuthenticationV1().SelfSubjectReviews().Create(t.Context(), &authenticationv1.SelfSubjectReview{}, createOptions))(t)
	if u := me.Status.UserInfo; u.Username != account || !slices.Contains(u.Groups, "system:serviceaccounts:default") || !slices.Contains(u.Groups, user.AllAuthenticated) || u.Extra["authentication.kubernetes.io/pod-name"][0] != "p" {
		t.Errorf("unexpected user: %+v", u)
	}
	if _, err := c.CoreV1().Secrets("").List(t.Context(), metav1.ListOptions{}); !apierrors.IsForbidden(err) {
		t.Errorf("listing Secrets with a token on the unix socket: %v, want Forbidden", err)
	}

	review := &authenticationv1.TokenReview{Spec: authenticationv1.TokenReviewSpec{Token: issued.Status.Token}}
	reviewed := must.Get(root.AuthenticationV1().TokenReviews().Create(t.Context(), review, createOptions))(t)
	if !reviewed.Status.Authenticated || reviewed.Status.User.Username != account {
		t.Errorf("unexpected TokenReview: %+v", reviewed.Status)
	}
	review.Spec.Audiences = []string{"somebody else"}
	if reviewed = must.Get(root.AuthenticationV1().TokenReviews().Create(t.Context(), review, createOptions))(t); reviewed.Status.Authenticated {
		t.Errorf("the token is valid for another audience: %+v", reviewed.Status)
	}

	if err := root.CoreV1().Pods("default").Delete(t.Context(), "p", *metav1.NewDeleteOptions(0)); err != nil {
		t.Fatal(err)
	}
	for what, token := range map[string]string{"a deleted pod's token": issued.Status.Token, "an invalid token": "x", "a truncated token": issued.Status.Token[:40]} {
		if _, err := tokenClient(t, s, token).Discovery().ServerVersion(); !apierrors.IsUnauthorized(err) {
			t.Errorf("%s: %v, want 401", what, err)
		}
	}
}

func TestANodeGetsTokensOnlyForItsOwnPods(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	pod := createRobotPod(t, s)
	stranger := pod.DeepCopy()
	stranger.UID = types.UID("another")
	unbound := &authenticationv1.TokenRequest{}
	for _, q := range []struct {
		what, node string
		request    *authenticationv1.TokenRequest
		refused    bool
	}{
		{"its own pod", "n1", tokenRequestFor(pod), false},
		{"its own pod, with a projected audience", "n1", tokenRequestFor(pod, "bank"), false},
		{"another node's pod", "n2", tokenRequestFor(pod), true},
		{"a pod of the same name", "n1", tokenRequestFor(stranger), true},
		{"no pod at all", "n1", unbound, true},
		{"an audience that the pod does not project", "n1", tokenRequestFor(pod, "vault"), true},
	} {
		who := &user.DefaultInfo{Name: "system:node:" + q.node, Groups: []string{user.NodesGroup, user.AllAuthenticated}}
		c := must.Get(kubernetes.NewForConfig(loopback.Config(s.API.Handles, who, "test")))(t)
		_, err := c.CoreV1().ServiceAccounts("default").CreateToken(t.Context(), "robot", q.request, createOptions)
		if apierrors.IsForbidden(err) != q.refused || err != nil && !q.refused {
			t.Errorf("%s: got %v, want refused=%v", q.what, err, q.refused)
		}
	}
}

// The test cluster has the domain cluster.local and a single ECDSA signing key.
func TestIssuerDiscoveryServesTheTokenKeys(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	var about struct {
		Issuer string `json:"issuer"`
		Keys   string `json:"jwks_uri"`
	}
	get := func(path string, into any) {
		t.Helper()
		resp := must.Get(s.HTTP().Get("http://localhost" + path))(t)
		defer resp.Body.Close()
		if err := json.NewDecoder(resp.Body).Decode(into); err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("GET %s: %s, %v", path, resp.Status, err)
		}
	}
	get("/.well-known/openid-configuration", &about)
	if about.Issuer != "https://kubernetes.default.svc.cluster.local" || !strings.HasPrefix(about.Keys, about.Issuer) {
		t.Errorf("wrong issuer or JWKS URL: %+v", about)
	}
	var keys struct{ Keys []struct{ Alg, Kid string } }
	get(strings.TrimPrefix(about.Keys, about.Issuer), &keys)
	if len(keys.Keys) != 1 || keys.Keys[0].Alg != "ES256" || keys.Keys[0].Kid == "" {
		t.Errorf("got %+v, want one ES256 key with an ID", keys)
	}
}
