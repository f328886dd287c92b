package kubelet

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"k8s.io/utils/lru"

	"github.com/troupe-sh/troupe/cluster/pki"
)

const (
	// An allowed request is reviewed again after freshFor. While no server responds, the
	// decision holds until staleFor, so that monitoring outlasts a short outage.
	freshFor = time.Minute
	staleFor = 10 * time.Minute

	maxDecisions = 256
	maxReviews   = 4 // concurrent, so that invalid tokens cannot flood the servers through a worker
)

// Delegate calls the [Service] of a server on behalf of a worker node.
type Delegate struct {
	servers     http.RoundTripper
	allowed     *lru.Cache // from the hash of a Request to its cachedDecision
	reviewSlots chan struct{}
}

type cachedDecision struct {
	Decision
	at time.Time
}

// NewDelegate returns a Delegate whose transport presents this node's certificate to any server.
func NewDelegate(servers http.RoundTripper) *Delegate {
	return &Delegate{servers: servers, allowed: lru.New(maxDecisions), reviewSlots: make(chan struct{}, maxReviews)}
}

// Review is a [Review]. It caches only allowed requests, so a new permission applies immediately.
func (d *Delegate) Review(ctx context.Context, q Request) (Decision, error) {
	body, err := json.Marshal(q)
	if err != nil {
		return Decision{}, err
	}
	key := sha256.Sum256(body)
	entry, _ := d.allowed.Get(key)
	cached, ok := entry.(cachedDecision)
	if ok && time.Since(cached.at) < freshFor {
		return cached.Decision, nil
	}
	decision, err := d.review(ctx, body)
	switch {
	case err != nil && ok && time.Since(cached.at) < staleFor:
		return cached.Decision, nil
	case err != nil:
		return Decision{}, err
	case decision.Allowed:
		d.allowed.Add(key, cachedDecision{decision, time.Now()})
	default:
		d.allowed.Remove(key)
	}
	return decision, nil
}

func (d *Delegate) review(ctx context.Context, body []byte) (decision Decision, err error) {
	select {
	case d.reviewSlots <- struct{}{}:
		defer func() { <-d.reviewSlots }()
	case <-ctx.Done():
		return decision, fmt.Errorf("wait for other reviews: %w", ctx.Err())
	}
	response, err := d.post(ctx, reviewPath, body)
	if err == nil {
		err = json.Unmarshal(response, &decision)
	}
	return decision, err
}

// Certificate requests a serving certificate for this node's key and InternalIP.
func (d *Delegate) Certificate(ctx context.Context) (*x509.Certificate, error) {
	der, err := d.post(ctx, certificatePath, nil)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

func (d *Delegate) post(ctx context.Context, path string, body []byte) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+pki.ServerName+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := d.servers.RoundTrip(r)
	if err != nil {
		return nil, fmt.Errorf("call a server node: %w", err)
	}
	defer response.Body.Close()
	body, err = io.ReadAll(io.LimitReader(response.Body, maxMessage))
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("a server node responded with %s: %s", response.Status, bytes.TrimSpace(body))
	}
	return body, err
}
