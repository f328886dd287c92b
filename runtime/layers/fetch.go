package layers

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// A cluster image is stored only on the cluster's nodes, so it has no registry to fall back to. Its manifest
// digest takes the place of the repository in requests, and a transfer may be slow as long as it makes progress.

// ErrNoCopy means that none of the nodes that responded has a blob.
var ErrNoCopy = errors.New("no reachable node has a copy")

// ClusterImage returns the manifest digest if repository refers to a cluster image.
func ClusterImage(repository string) (manifest digest.Digest, ok bool) {
	manifest, err := digest.Parse(repository)
	return manifest, err == nil
}

// Fetch stores a blob of a cluster image. It tries every node that has the blob until one delivers content with
// the right digest. progress receives the number of bytes so far.
func (p *Peers) Fetch(ctx context.Context, d ocispec.Descriptor, progress func(int64)) error {
	failure := ErrNoCopy
	for {
		node := p.firstNodeWith(ctx, d)
		if err := ctx.Err(); err != nil {
			return err
		}
		if node == "" {
			return failure
		}
		err := p.download(ctx, node, d, progress)
		if err == nil {
			return nil
		}
		p.failed.Store(node, true)
		failure = fmt.Errorf("download %s from node %s: %w", d.Digest, node, err)
	}
}

// progressWriter extends a response's deadline with each write.
type progressWriter struct{ w http.ResponseWriter }

// Write implements [io.Writer].
func (p progressWriter) Write(b []byte) (int, error) {
	_ = http.NewResponseController(p.w).SetWriteDeadline(time.Now().Add(chunkTimeout))
	return p.w.Write(b)
}

// withDeadline returns a writer for a blob of that size, which fails if the client is too slow.
func withDeadline(w http.ResponseWriter, repository string, size int64) io.Writer {
	if _, ok := ClusterImage(repository); ok {
		return progressWriter{w}
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(transferTimeout(size)))
	return struct{ io.Writer }{w} // without ReadFrom, which would ignore the caller's buffer
}

// timeouts returns how long to wait for a node's response, and for a whole blob of that size.
func (p *Peers) timeouts(size int64) (response, transfer time.Duration) {
	if _, ok := ClusterImage(p.repository); ok {
		return idleTimeout, chunkTimeout * time.Duration(1+size/chunkSize)
	}
	return lookupTimeout, transferTimeout(size)
}
