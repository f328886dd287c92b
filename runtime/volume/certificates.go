package volume

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
)

// This file implements podCertificate sources. Setup creates a PodCertificateRequest and does not wait for the signer.
// The request then appears among the pod's sources, and each of its changes causes another Setup.

// Certificates requests certificates for pods.
type Certificates interface {
	// Request adds the UIDs of the Node and the ServiceAccount to r, and creates it.
	Request(ctx context.Context, r *certificatesv1.PodCertificateRequest) (*certificatesv1.PodCertificateRequest, error)
}

// RequestCertificates enables podCertificate sources. Call it before Setup.
func (v *Volumes) RequestCertificates(c Certificates) { v.certs.issuer = c }

// requestInterval is the minimum time between the requests that a source creates. A request that is not among the
// pod's sources after that time is presumed deleted.
const requestInterval = time.Minute

// certificate is an issued certificate. Its JSON form is saved on disk, encrypted.
type certificate struct {
	Key       []byte    `json:"key"`
	Chain     []byte    `json:"chain"`
	RefreshAt time.Time `json:"refreshAt"`
	NotAfter  time.Time `json:"notAfter"`
}

// certificateState is the state of one podCertificate source.
type certificateState struct {
	current *certificate // nil until the first is issued

	key         *certificateKey // for the next certificate; nil until that is due
	requestName string          // of the pending request; empty if there is none
	requestUID  types.UID
	nextRequest time.Time // the earliest time for another request
	refusal     error     // the signer denied or failed a request, which is final

	due time.Time // when Setup must run even if the pod's sources do not change; zero: never
}

// certificateCache holds the states by pod and by the path of the saved copy.
type certificateCache struct {
	issuer Certificates
	now    func() time.Time
	cipher Cipher // nil: certificates are not saved

	mu    sync.Mutex
	byPod map[types.UID]map[string]certificateState
}

// projectCertificates adds the certificates of a projected volume to its files, and reports whether it has them all.
// Even then it returns an error for one that has expired or will not be refreshed.
func (v *Volumes) projectCertificates(ctx context.Context, p *corev1.Pod, vol corev1.Volume, s api.Sources, files Payload) (complete bool, err error) {
	if vol.Projected == nil {
		return true, nil
	}
	complete = true
	for i, projection := range vol.Projected.Sources {
		source := projection.PodCertificate
		if source == nil {
			continue
		}
		if err := ctx.Err(); err != nil {
			return false, err
		}
		c, problem := v.certs.get(ctx, p, source, s, v.savedCertificatePath(p, vol, i))
		err = cmp.Or(err, problem)
		if c == nil {
			complete = false
			continue // request the other certificates meanwhile
		}
		add := func(path string, data []byte) {
			if path != "" {
				files[path] = credentialFile(p, data, vol.Projected.DefaultMode)
			}
		}
		add(source.CredentialBundlePath, slices.Concat(c.Key, c.Chain))
		add(source.KeyPath, c.Key)
		add(source.CertificateChainPath, c.Chain)
	}
	return complete, err
}

// get returns a source's certificate, and starts or completes its refresh. It can return both a certificate and an error.
func (h *certificateCache) get(ctx context.Context, p *corev1.Pod, source *corev1.PodCertificateProjection, s api.Sources, savedPath string) (*certificate, error) {
	h.mu.Lock()
	state, known := h.byPod[p.UID][savedPath]
	h.mu.Unlock()
	if !known {
		state.current = h.restore(savedPath)
	}
	before := state.current
	waiting := h.advance(ctx, &state, p, source, s)
	if state.current != before {
		if text, err := json.Marshal(state.current); err == nil {
			save(h.cipher, savedCertificateName, savedPath, text)
		}
	}
	h.put(p.UID, savedPath, state)
	switch c := state.current; {
	case c == nil, state.refusal != nil:
		return c, waiting
	case waiting != nil && h.now().After(c.NotAfter):
		return c, fmt.Errorf("the pod's certificate has expired: %w", waiting)
	}
	return state.current, nil
}

// advance takes the next step towards a fresh certificate. Its error describes what the source is waiting for.
func (h *certificateCache) advance(ctx context.Context, state *certificateState, p *corev1.Pod, source *corev1.PodCertificateProjection, s api.Sources) error {
	state.due = time.Time{}
	if r := s.CertificateRequests[state.requestName]; r != nil && r.UID == state.requestUID && !state.readOutcome(r) {
		return state.notIssued(source)
	}
	if state.refusal != nil {
		return state.refusal
	}
	now := h.now()
	if c := state.current; c != nil && state.key == nil && now.Before(c.RefreshAt) {
		state.due = c.RefreshAt
		return nil
	}
	if !now.Before(state.nextRequest) {
		if err := h.request(ctx, state, p, source); err != nil {
			state.due = h.now().Add(renewRetryDelay/2 + rand.N(renewRetryDelay/2))
			return fmt.Errorf("request a certificate from signer %s: %w", source.SignerName, err)
		}
	}
	state.due = state.nextRequest
	if state.requestName == "" {
		return nil // the certificate was due on arrival, because this node's clock is ahead of the signer's
	}
	return state.notIssued(source)
}

// readOutcome applies the signer's decision on the pending request r, and reports whether there is one.
func (s *certificateState) readOutcome(r *certificatesv1.PodCertificateRequest) (decided bool) {
	for _, c := range r.Status.Conditions {
		switch c.Type {
		case certificatesv1.PodCertificateRequestConditionTypeIssued: // validation requires the other status fields
			s.current = &certificate{
				Key: s.key.private, Chain: bytes.Join(certificateBlocks(r.Status.CertificateChain), nil),
				RefreshAt: r.Status.BeginRefreshAt.Add(rand.N(renewJitter)), NotAfter: r.Status.NotAfter.Time,
			}
		case certificatesv1.PodCertificateRequestConditionTypeDenied, certificatesv1.PodCertificateRequestConditionTypeFailed:
			s.refusal = fmt.Errorf("signer %s marked PodCertificateRequest %s as %s (reason %q, message %q): re-create the pod to try again",
				r.Spec.SignerName, r.Name, c.Type, c.Reason, c.Message)
		default:
			continue
		}
		s.key, s.requestName, s.requestUID = nil, "", ""
		return true
	}
	return false
}

func (s *certificateState) notIssued(source *corev1.PodCertificateProjection) error {
	return fmt.Errorf("credential bundle is not issued yet: waiting for signer %s to handle PodCertificateRequest %s", source.SignerName, s.requestName)
}

// request creates a PodCertificateRequest. It reuses the key of a request that was lost or deleted.
func (h *certificateCache) request(ctx context.Context, state *certificateState, p *corev1.Pod, source *corev1.PodCertificateProjection) (err error) {
	if h.issuer == nil {
		return errors.New("this node cannot request certificates")
	}
	if state.key == nil {
		if state.key, err = newCertificateKey(source.KeyType); err != nil {
			return err
		}
	}
	created, err := h.issuer.Request(ctx, &certificatesv1.PodCertificateRequest{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: p.Namespace, GenerateName: "req-",
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: p.Name, UID: p.UID}},
		},
		Spec: certificatesv1.PodCertificateRequestSpec{
			SignerName: source.SignerName, MaxExpirationSeconds: source.MaxExpirationSeconds, UnverifiedUserAnnotations: source.UserAnnotations,
			PodName: p.Name, PodUID: p.UID, ServiceAccountName: p.Spec.ServiceAccountName, NodeName: types.NodeName(p.Spec.NodeName),
			StubPKCS10Request: state.key.proof,
		},
	})
	if err != nil {
		return err
	}
	state.requestName, state.requestUID, state.nextRequest = created.Name, created.UID, h.now().Add(requestInterval)
	return nil
}

// restore returns the certificate that an earlier agent saved, or nil if there is none or it has expired.
func (h *certificateCache) restore(path string) *certificate {
	c := &certificate{}
	if err := json.Unmarshal(load(h.cipher, savedCertificateName, path), c); err != nil || h.now().After(c.NotAfter) {
		return nil
	}
	return c
}

// renewals returns the times at which a pod's certificates are due.
func (h *certificateCache) renewals(uid types.UID) (all []time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.byPod[uid] {
		if !s.due.IsZero() {
			all = append(all, s.due)
		}
	}
	return all
}

func (h *certificateCache) put(uid types.UID, savedPath string, s certificateState) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byPod[uid] == nil {
		h.byPod[uid] = map[string]certificateState{}
	}
	h.byPod[uid][savedPath] = s
}

func (h *certificateCache) forget(uid types.UID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.byPod, uid)
}
