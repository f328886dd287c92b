package layers

import (
	"io"

	"github.com/opencontainers/go-digest"
)

// Upload is an image that a client is pushing.
type Upload struct {
	Config  []byte
	DiffIDs []digest.Digest // from Config; all valid
	// Restricted limits the reuse of stored layers to those of the images with the IDs in Own.
	// The client must send every other layer, which proves that it has the content. A restricted
	// upload also stops before the disk comes under pressure.
	Restricted bool
	Own        []digest.Digest
	// Request asks the client for the layers with these indexes into DiffIDs. It is called once.
	Request func(missing []int) error
	// Next returns the next requested layer: a tar file, plain or compressed with gzip or zstd.
	Next func() io.Reader
}
