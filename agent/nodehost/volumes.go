package nodehost

import (
	"context"
	"log/slog"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/user"
	clientcertificatesv1 "k8s.io/client-go/kubernetes/typed/certificates/v1"
	clientcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/volume"
	"github.com/troupe-sh/troupe/runtime/volume/external"
)

const requestTimeout = 10 * time.Second // for a token or certificate

// openVolumes creates the adapter that sets up all kinds of pod volumes.
func (n *Node) openVolumes(ctx context.Context, m pod.Machine) (*volume.Volumes, error) {
	client, err := clientcorev1.NewForConfig(n.API.NodeClient())
	if err != nil {
		return nil, err
	}
	v := volume.New(n.Settings.DataDir, m, podTokens{client, n.Credentials.Store, n.Replica.Hub})
	v.SaveTokens(n.Replica.Sealer)
	n.Credentials.TrackOldTokens(v.OldTokens)
	if v.Storage, err = n.storage(ctx); err != nil {
		return nil, err
	}
	requests, err := clientcertificatesv1.NewForConfig(n.API.NodeClient(user.SystemPrivilegedGroup)) // as in storage
	if err != nil {
		return nil, err
	}
	v.RequestCertificates(podCertificates{v.Storage.API, requests})
	n.Disks.Maintain(v.Detacher(n.Runtime.Containers, n.recordPodEvent))
	n.Agent.SetObserver("volumes", volumeFaultObserver(v.Storage))
	return v, nil
}

// recordPodEvent hands an Event to the pods actor, which keeps it while a full disk rejects it.
func (n *Node) recordPodEvent(note pod.Note) {
	system := n.Agent.System
	system.Root.Send(system.NewLocalPID(actors.PodsPath), note)
}

// storage returns the source of the pods' persistent volumes.
func (n *Node) storage(ctx context.Context) (*volume.Storage, error) {
	config := n.API.NodeClient(user.SystemPrivilegedGroup) // a server's certificate grants this group too
	client, err := clientcorev1.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	server, err := url.Parse(config.Host)
	if err != nil {
		return nil, err
	}
	// CSI, NFS and iSCSI volumes are mounted by an external process, which reaches the API through a reverse
	// proxy.
	apiProxy := &httputil.ReverseProxy{
		Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(server) },
		Transport:     config.Transport,
		FlushInterval: -1, // after each write, for watches
		ErrorLog:      slog.NewLogLogger(n.Agent.Log.Handler(), slog.LevelDebug),
	}
	o := n.Settings
	mounter := external.New(ctx, external.Config{
		Settings: external.Settings{Node: o.Name, Dir: filepath.Clean(o.KubeletDir), RunDir: o.Dirs().ExternalMounts()},
		DataDir:  o.DataDir, Log: n.Agent.Log, API: apiProxy, Monitor: n.Monitor,
	})
	n.Agent.Metrics.MustRegister(mounter.Metrics())
	return &volume.Storage{
		API: client, Log: n.Agent.Log, Disks: n.Disks, RunDir: filepath.Join(o.RunDir, "claims"), External: mounter,
		Counts: n.isActivePod, Pod: n.boundPod,
	}, nil
}

// isActivePod reports whether a pod is bound to this node and has not terminated.
func (n *Node) isActivePod(uid types.UID) bool {
	p := n.boundPod(uid)
	return p != nil && !api.Ended(p.Status.Phase)
}

// boundPod returns a pod that is bound to this node, or nil.
func (n *Node) boundPod(uid types.UID) *corev1.Pod {
	for _, p := range journal.IndexOrSkip[*corev1.Pod](n.Replica.Hub(), api.OnNode(n.Settings.Name)) {
		if p.UID == uid {
			return p
		}
	}
	return nil
}

// podTokens requests the service account tokens of this node's pods.
type podTokens struct {
	api   clientcorev1.CoreV1Interface
	store *pki.Store // can be nil
	hub   func() *journal.Hub
}

// Old implements [volume.Tokens]. A token is old if it comes from the CA that a rotation is retiring.
func (t podTokens) Old(token string) bool {
	return t.store != nil && t.store.Latest(t.hub().Snapshot()).Previous.IssuedToken(token)
}

// Token implements [volume.Tokens].
func (t podTokens) Token(ctx context.Context, p *corev1.Pod, source *corev1.ServiceAccountTokenProjection) (string, time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		ExpirationSeconds: source.ExpirationSeconds,
		BoundObjectRef:    &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: p.Name, UID: p.UID},
	}}
	if source.Audience != "" {
		r.Spec.Audiences = []string{source.Audience}
	}
	issued, err := t.api.ServiceAccounts(p.Namespace).CreateToken(ctx, p.Spec.ServiceAccountName, r, metav1.CreateOptions{})
	if err != nil {
		return "", 0, err
	}
	return issued.Status.Token, tokenLifetime(issued, time.Now()), nil
}

// tokenLifetime returns how long a new token can be relied on. That is short if the server's clock
// disagrees with this node's, because correcting the server's clock invalidates the token.
func tokenLifetime(r *authenticationv1.TokenRequest, now time.Time) time.Duration {
	const leeway = time.Minute // of the API server, for a token's validity
	life := time.Duration(*r.Spec.ExpirationSeconds) * time.Second
	clockSkew := (r.Status.ExpirationTimestamp.Sub(now) - life).Abs()
	if clockSkew > leeway {
		return leeway
	}
	return life
}

// podCertificates creates the PodCertificateRequests of this node's pods.
type podCertificates struct {
	core     clientcorev1.CoreV1Interface
	requests clientcertificatesv1.PodCertificateRequestsGetter
}

// Request implements [volume.Certificates].
func (c podCertificates) Request(ctx context.Context, r *certificatesv1.PodCertificateRequest) (*certificatesv1.PodCertificateRequest, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	account, err := c.core.ServiceAccounts(r.Namespace).Get(ctx, r.Spec.ServiceAccountName, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	node, err := c.core.Nodes().Get(ctx, string(r.Spec.NodeName), metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	r.Spec.ServiceAccountUID, r.Spec.NodeUID = account.UID, node.UID
	return c.requests.PodCertificateRequests(r.Namespace).Create(ctx, r, metav1.CreateOptions{})
}
