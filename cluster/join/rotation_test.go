package join

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/keyutil"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// A CA rotation has three steps. Start publishes the Next CA. Once all nodes trust it, RotateCA makes it the Signer,
// and the old CA becomes Previous. Finish retires that one, although pods can still need it (ForPods). w is a cluster
// of one server (join_test.go).
//
// A pki.Store holds one node's key and certificates, and w.store is that of the first server. No agents run, so a node
// learns of a step only when the test calls w.follow. The number in that call is how many ServiceAccount tokens of the
// old CA the node's pods still have.

// follower returns the Follower that applies CA states on the node with store.
func (w *world) follower(store *pki.Store, oldTokens int) Follower {
	f := Follower{
		Renewer: Renewer{Store: store, Address: address, Servers: func() []string { return []string{w.address} }, Log: w.srv.config.Log},
		Hub:     w.reg.Journal.Hub(), OldTokens: func() int { return oldTokens }, Adopted: func(*pki.CAState) {},
	}
	if store.Identity().Server {
		f.Server = NewServer(w.srv.config)
		f.Server.config.Store = store
	}
	return f
}

// follow lets each node apply the published state. Each reports that its pods have oldTokens tokens of the old CA.
func (w *world) follow(t *testing.T, oldTokens int, stores ...*pki.Store) {
	t.Helper()
	for _, store := range stores {
		f := w.follower(store, oldTokens)
		if err := f.apply(t.Context(), store.Latest(f.Hub.Snapshot())); err != nil {
			t.Fatalf("apply the CA state on %s: %v", store.Identity(), err)
		}
	}
}

func (w *world) joinServer(t *testing.T, name string) *pki.Store {
	t.Helper()
	o := w.joinOptions(t, name, w.token(t, pki.RoleServer))
	if err := Join(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	return o.Store
}

func TestARotationWaitsForEveryNode(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	second, worker := w.joinServer(t, "s2"), w.joinWorker(t, "n1").Store
	if _, err := w.srv.FinishCARotation(ctx, &messages.FinishCARotation{}); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("finish without a rotation: %v, want FailedPrecondition", err)
	}
	discarded := must.Get(w.srv.RotateCA(ctx, &messages.RotateCA{Start: true}))(t).Next
	next := must.Get(w.srv.RotateCA(ctx, &messages.RotateCA{Restart: true}))(t).Next
	if next == discarded || next == "" {
		t.Fatalf("restart gave CA %q after %q, want a new CA", next, discarded)
	}
	w.follow(t, 0, w.store, second)
	if s := must.Get(w.srv.RotateCA(ctx, &messages.RotateCA{Start: true}))(t); s.Next != next || len(s.PendingNodes) != 1 || s.PendingNodes[0].Name != "n1" {
		t.Fatalf("with one node behind: %v, want the same Next CA and n1 pending", s)
	}
	if _, err := w.srv.FinishCARotation(ctx, &messages.FinishCARotation{Force: true}); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("finish before the switch: %v, want FailedPrecondition", err)
	}
	w.follow(t, 0, worker)
	if s := must.Get(w.srv.RotateCA(ctx, &messages.RotateCA{}))(t); s.Signer != next || s.Previous == "" {
		t.Fatalf("with all nodes ready: %v, want the new CA as the signer", s)
	}

	w.follow(t, 0, w.store, second)
	late := w.joinServer(t, "s3")
	w.follow(t, 0, late)
	if s := must.Get(w.srv.FinishCARotation(ctx, &messages.FinishCARotation{Force: true}))(t); s.Previous == "" {
		t.Fatal("finished while a node has a certificate of the old CA")
	}
	w.follow(t, 2, worker)
	if s := must.Get(w.srv.FinishCARotation(ctx, &messages.FinishCARotation{}))(t); s.Previous == "" || s.PendingNodes[0].OldTokens != 2 {
		t.Fatalf("with old pod tokens: %v, want the rotation to wait for 2 tokens", s)
	}
	w.follow(t, 0, worker)
	w.token(t, pki.RoleServer)
	if s := must.Get(w.srv.FinishCARotation(ctx, &messages.FinishCARotation{}))(t); s.Previous != "" || s.ForPods != "" || len(w.tokens()) > 0 {
		t.Fatalf("at the end: %v, join tokens %v; want neither an old CA nor a token", s, w.tokens())
	}
	all := []*pki.Store{w.store, second, late, worker}
	w.follow(t, 0, all...)
	for _, store := range all {
		if !store.State().Signer.Issued(store.Certificate()) || len(store.State().Trusted()) != 1 || w.follower(store, 0).hasWork(w.reg.Journal.Hub().Snapshot()) {
			t.Errorf("%s has not completed the rotation", store.Identity())
		}
	}
}

func TestAServerPublishesALostStateAgain(t *testing.T) {
	w := newWorld(t)
	hub := w.reg.Journal.Hub()
	must.Get(w.srv.RotateCA(t.Context(), &messages.RotateCA{Start: true}))(t)
	w.follow(t, 0, w.store)
	if err := w.srv.setAnnotation(t.Context(), hub.Snapshot(), pki.StateHolder, pki.StateAnnotation, "edited", rotationAuthor); err != nil {
		t.Fatal(err)
	}
	if w.follow(t, 0, w.store); pki.Published(hub.Snapshot()) != w.store.State().Signed() {
		t.Error("the state is not published again")
	}
}

// The holder of the old CA's key can write any identity into a certificate.
func TestOnlyAPresentServerGetsTheNewKey(t *testing.T) {
	w := newWorld(t)
	old := w.store.Authority().CA
	oldKey := must.Get(keyutil.ParsePrivateKeyPEM(must.Get(old.PEM())(t)))(t).(*ecdsa.PrivateKey)
	present, removed, worker := w.joinServer(t, "s2"), w.joinServer(t, "s3"), w.joinWorker(t, "n1").Store
	w.deleteNode("s3")
	must.Get(w.srv.RotateCA(t.Context(), &messages.RotateCA{Start: true}))(t)

	key := must.Get(pki.NewKey())(t)
	template := *present.Certificate()
	template.PublicKey = nil
	forged := present.ToServer("h2")
	forged.GetClientCertificate = nil
	forged.Certificates = []tls.Certificate{{PrivateKey: key, Certificate: [][]byte{must.Get(x509.CreateCertificate(rand.Reader, &template, old.Certificate(), key.Public(), oldKey))(t)}}}
	if err := worker.Renewed(must.Get(old.Machine(pki.Identity{Node: "n1", Server: true}, worker.Certificate().PublicKey, w.clock.now()))(t)); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]*tls.Config{"a removed server": removed.ToServer("h2"), "a copy of a server's identity": forged, "a worker that claims the server role": worker.ToServer("h2")} {
		if _, err := w.dial(t, c).GetCAKeys(t.Context(), &messages.GetCAKeys{}); status.Code(err) != codes.PermissionDenied {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
	if keys := must.Get(w.dial(t, present.ToServer("h2")).GetCAKeys(t.Context(), &messages.GetCAKeys{}))(t); len(must.Get(pki.ParseCAs(keys.Pem))(t)) != 2 {
		t.Error("a present server does not get both keys")
	}
}

// One tenant's old token must not force the administrator to break the other tenants' pods.
func TestForcingAFinishKeepsTheOldCAForPods(t *testing.T) {
	w := newWorld(t)
	ctx, worker := t.Context(), w.joinWorker(t, "n1").Store
	w.reg.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "tenant"}})
	// Three pods have run since before the rotation. Each mounts the CA bundle in a different way.
	started := metav1.NewTime(time.Now().Add(-time.Hour))
	bundle := corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "kube-root-ca.crt"}}}
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "tenant", Name: "old"},
		Spec:       corev1.PodSpec{NodeName: "n1", Volumes: []corev1.Volume{{Name: "ca", VolumeSource: bundle}}},
		Status:     corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: started}}}}},
	}
	projecting := pod.DeepCopy()
	projecting.Name = "projecting"
	projecting.Spec.Volumes[0].VolumeSource = corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{
		Sources: []corev1.VolumeProjection{{ClusterTrustBundle: &corev1.ClusterTrustBundleProjection{SignerName: new(api.ServingSigner)}}},
	}}
	byName := projecting.DeepCopy()
	byName.Name = "by-name"
	byName.Spec.Volumes[0].Projected.Sources[0].ClusterTrustBundle = &corev1.ClusterTrustBundleProjection{Name: new("kubernetes.io:kube-apiserver-serving:1a")}
	for _, pod := range []*corev1.Pod{pod, projecting, byName} {
		must.Get(w.srv.commitChange(ctx, rotationAuthor, command.Change{Op: command.Create, Key: api.KeyOf(pod), Object: pod}))(t)
	}
	old := must.Get(w.srv.RotateCA(ctx, &messages.RotateCA{Start: true}))(t).Signer
	w.follow(t, 0, w.store, worker)
	must.Get(w.srv.RotateCA(ctx, &messages.RotateCA{}))(t)
	w.follow(t, 1, w.store, worker)

	if s := must.Get(w.srv.FinishCARotation(ctx, &messages.FinishCARotation{Force: true}))(t); s.Previous != "" || s.ForPods != old || s.OldPods != 3 {
		t.Fatalf("with Force: %v, want the old CA retired except for the 3 pods", s)
	}
	w.follow(t, 0, w.store, worker)
	if s := must.Get(w.srv.FinishCARotation(ctx, &messages.FinishCARotation{WithdrawFromPods: true}))(t); s.ForPods != "" {
		t.Errorf("with WithdrawFromPods: %v, want no old CA for pods", s)
	}
}
