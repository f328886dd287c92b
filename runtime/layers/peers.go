package layers

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/internal/progress"
)

const (
	route             = "/troupe/layers/"
	lookupTimeout     = 2 * time.Second
	idleTimeout       = 10 * time.Second // for the next byte
	minBytesPerSecond = 2 << 20          // the slowest acceptable transfer of a layer

	chunkSize    = 1 << 20
	chunkTimeout = time.Minute // for a chunk of a cluster image
)

// Blob is the content of a layer, a manifest or a configuration.
type Blob = content.ReaderAt

// Nodes holds a transport to each of some other nodes, by name.
type Nodes = map[string]http.RoundTripper

// Open finds a layer of an image that was pulled from a repository.
type Open func(ctx context.Context, repository string, wanted func(digest.Digest) bool) (content.ReaderAt, error)

// proof returns an HMAC that shows that a node knows a layer's digest, and so got the manifest from the registry.
// It does not reveal the digest, and is valid only for that node.
func proof(layer digest.Digest, node string) string {
	mac := hmac.New(sha256.New, []byte(layer))
	mac.Write([]byte(node))
	return hex.EncodeToString(mac.Sum(nil))
}

// Serve returns a handler that serves layers to the cluster's nodes, and passes other requests to next.
func Serve(next http.Handler, nodeOf func(*http.Request) string, open Open) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		clientProof, ours := strings.CutPrefix(r.URL.Path, route)
		if !ours || nodeOf(r) == "" {
			next.ServeHTTP(w, r)
			return
		}
		client := nodeOf(r)
		repository := r.URL.Query().Get("repository")
		blob, err := open(r.Context(), repository, func(layer digest.Digest) bool {
			return hmac.Equal([]byte(clientProof), []byte(proof(layer, client)))
		})
		if err != nil {
			http.NotFound(w, r)
			return
		}
		defer blob.Close()
		if r.Method == http.MethodGet {
			// Each read is a call to containerd, so the buffer is large. The client detects a truncated response.
			to := withDeadline(w, repository, blob.Size())
			from := io.NewSectionReader(blob, 0, blob.Size())
			_, _ = io.CopyBuffer(to, from, make([]byte, chunkSize))
		}
	})
}

func transferTimeout(size int64) time.Duration {
	return idleTimeout + time.Duration(size/minBytesPerSecond)*time.Second
}

// Peers fetches blobs from other nodes during one pull.
type Peers struct {
	nodes      map[string]http.RoundTripper
	self       string
	repository string
	store      content.Store
	log        *slog.Logger
	failed     sync.Map // names of the nodes that are not tried again
}

// NewPeers returns Peers with which the node self fetches a repository's layers from nodes.
func NewPeers(self string, nodes map[string]http.RoundTripper, repository string, store content.Store, log *slog.Logger) *Peers {
	return &Peers{self: self, nodes: nodes, repository: repository, store: store, log: log}
}

// Bring copies a layer from another node into the store, and reports whether it succeeded. Nodes are not trusted:
// the store verifies the digest. progress receives the number of bytes so far. The caller limits concurrent calls.
func (p *Peers) Bring(ctx context.Context, d ocispec.Descriptor, progress func(int64)) bool {
	node := p.firstNodeWith(ctx, d)
	if node == "" {
		return false
	}
	err := p.download(ctx, node, d, progress)
	if err != nil && ctx.Err() == nil {
		p.failed.Store(node, true)
		p.log.Warn("cannot fetch a layer from another node; falling back to the registry", "peer", node, "layer", d.Digest, "error", err)
	}
	return err == nil
}

// firstNodeWith returns the first node to respond that it has the layer, or "".
func (p *Peers) firstNodeWith(ctx context.Context, d ocispec.Descriptor) string {
	answers := make(chan string, len(p.nodes))
	asked := 0
	for node := range p.nodes {
		if _, failed := p.failed.Load(node); !failed {
			asked++
			go func() { answers <- p.probeNode(ctx, node, d) }()
		}
	}
	for range asked {
		if node := <-answers; node != "" {
			return node
		}
	}
	return ""
}

// probeNode returns node if it has the blob, and otherwise "". An unreachable node is not tried again.
func (p *Peers) probeNode(ctx context.Context, node string, d ocispec.Descriptor) string {
	timeout, _ := p.timeouts(d.Size)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := p.request(ctx, http.MethodHead, node, d)
	if err != nil {
		p.failed.Store(node, true)
		return ""
	}
	response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return ""
	}
	return node
}

func (p *Peers) download(ctx context.Context, node string, d ocispec.Descriptor, received func(int64)) error {
	_, timeout := p.timeouts(d.Size)
	transferCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	idle := time.AfterFunc(idleTimeout, cancel)
	defer idle.Stop()
	response, err := p.request(transferCtx, http.MethodGet, node, d)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("unexpected response %s", response.Status)
	}
	ref := "troupe-peer-" + rand.Text() // unique, so that no download resumes from this one's partial data
	report := func(bytes int64) {
		received(bytes)
		progress.Report(ctx)
	}
	body := io.TeeReader(io.LimitReader(response.Body, d.Size), &progressCounter{idle: idle, progress: report})
	if err = content.WriteBlob(ctx, p.store, ref, body, d); err != nil {
		_ = p.store.Abort(ctx, ref) // otherwise it is collected with the lease
	}
	return err
}

// progressCounter reports the bytes written to it, and resets an idle timer with each write.
type progressCounter struct {
	idle     *time.Timer
	progress func(int64)
	bytes    int64
}

// Write implements [io.Writer].
func (a *progressCounter) Write(p []byte) (int, error) {
	a.idle.Reset(idleTimeout)
	a.bytes += int64(len(p))
	a.progress(a.bytes)
	return len(p), nil
}

func (p *Peers) request(ctx context.Context, method, node string, d ocispec.Descriptor) (*http.Response, error) {
	at := url.URL{Scheme: "https", Host: node, Path: route + proof(d.Digest, p.self), RawQuery: url.Values{"repository": {p.repository}}.Encode()}
	r, err := http.NewRequestWithContext(ctx, method, at.String(), nil)
	if err != nil {
		return nil, err
	}
	return p.nodes[node].RoundTrip(r)
}
