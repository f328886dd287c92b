package layers

import (
	"archive/tar"
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/opencontainers/go-digest"
)

// maxVerifyWindow is the largest window that the program zstd accepts by default.
const maxVerifyWindow = 128 << 20

// ErrWrongContent means that a layer is not the tar file that an image's configuration lists.
var ErrWrongContent = errors.New("its content does not match the image's configuration")

// Verify reads a layer, which is plain or compressed with gzip or zstd, and checks its diff ID.
//
// The layer must start like a tar file. The snapshot of several layers is named by the digest of
// a short text, so an image that gave this text as its only layer would get that snapshot.
func Verify(layer *bufio.Reader, diffID digest.Digest) error {
	if err := diffID.Validate(); err != nil {
		return fmt.Errorf("%w: %w", ErrWrongContent, err)
	}
	plain, err := decompressed(layer, maxVerifyWindow)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrWrongContent, err)
	}
	defer plain.Close()
	verifier := diffID.Verifier()
	// Parse only the first tar header, and then hash the rest.
	_, err = tar.NewReader(io.TeeReader(plain, verifier)).Next()
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, tar.ErrInsecurePath) {
		_, err = io.Copy(verifier, plain)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrWrongContent, err)
	}
	if !verifier.Verified() {
		return ErrWrongContent
	}
	return nil
}
