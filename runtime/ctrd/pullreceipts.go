package ctrd

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// labelReceipt holds the fingerprint of the credentials that downloaded a blob. It is the proof for a concurrent pull,
// and for the next attempt after a failure or a crash, when no image contains the blob yet.
const labelReceipt = "troupe.sh/received"

// scope is equal for downloads from one registry with the same credentials. Only these wait for each other, and
// resume each other's partial data. A blob with URLs comes from a server that the image's author chooses.
func (p *pullProof) scope(blob ocispec.Descriptor) string {
	registry, _, _ := strings.Cut(p.name, "/")
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%s %s %q", registry, p.auth.Fingerprint(), blob.URLs)))
}

// hasReceipt reports whether a blob was sent to this pull, or to one with the same or no credentials.
func (p *pullProof) hasReceipt(ctx context.Context, d ocispec.Descriptor) bool {
	if p.hasReceived(d) {
		return true
	}
	info, _ := p.runtime.blobs.Info(ctx, d.Digest) // a blob that cannot be read has no labels
	receipt := info.Labels[labelReceipt]
	return receipt == container.Anyone || receipt == p.auth.Fingerprint()
}

// receivedFromPeer records a blob from a node that has pulled it from the same repository.
func (p *pullProof) receivedFromPeer(ctx context.Context, d ocispec.Descriptor) {
	p.received.Store(d.Digest, true)
	receipt := content.Info{Digest: d.Digest, Labels: map[string]string{labelReceipt: p.auth.Fingerprint()}}
	_, _ = p.runtime.blobs.Update(ctx, receipt, "labels."+labelReceipt) // otherwise another pull downloads the blob as proof
}

// receiptStore adds labelReceipt to the blobs that a pull downloads.
type receiptStore struct{ content.Store }

// Writer implements [content.Ingester].
func (s receiptStore) Writer(ctx context.Context, opts ...content.WriterOpt) (content.Writer, error) {
	proof, ok := ctx.Value(pullProofKey{}).(*pullProof)
	if !ok {
		return s.Store.Writer(ctx, opts...)
	}
	var wanted content.WriterOpts
	for _, opt := range opts {
		if err := opt(&wanted); err != nil {
			return nil, err
		}
	}
	ref := proof.scope(wanted.Desc) + "-" + wanted.Ref
	w, err := s.Store.Writer(ctx, append(slices.Clip(opts), content.WithRef(ref))...)
	if err != nil {
		return nil, err
	}
	return &receiptWriter{Writer: w, store: s.Store, ref: ref, fingerprint: proof.auth.Fingerprint()}, nil
}

type receiptWriter struct {
	content.Writer
	store       content.Store
	ref         string
	fingerprint string
	written     bool // containerd commits a blob without a download if it still has the file
}

// Write implements [content.Writer].
func (w *receiptWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	w.written = w.written || n > 0
	return n, err
}

// Commit implements [content.Writer]. containerd sets labels only on a new blob whose digest it has verified.
func (w *receiptWriter) Commit(ctx context.Context, size int64, expected digest.Digest, opts ...content.Opt) error {
	if w.written {
		opts = append(slices.Clip(opts), content.WithLabels(map[string]string{labelReceipt: w.fingerprint}))
	}
	err := w.Writer.Commit(ctx, size, expected, opts...)
	if errdefs.IsFailedPrecondition(err) { // wrong content, which the next attempt must not resume
		_ = w.store.Abort(ctx, w.ref) // otherwise it is collected with the lease
	}
	return err
}
