package sdk

import (
	"context"
	"errors"
	"io"

	"github.com/troupe-sh/troupe/messages"
)

// Installation reports how the node's programs were installed, and the state of its upgrade. It
// returns [errors.ErrUnsupported] for an agent that is older than this call.
func (c *Client) Installation(ctx context.Context) (*messages.Installation, error) {
	i, err := c.upgrades.GetInstallation(ctx, &messages.GetInstallation{})
	return i, c.translateError(ctx, err)
}

// StageRelease sends the node a release's tar.gz archive with its SHA-256 checksum in hexadecimal.
// The node verifies that it can run the release, and keeps running the old one.
func (c *Client) StageRelease(ctx context.Context, archive io.Reader, checksum string) (*messages.Installation, error) {
	return c.StageSignedRelease(ctx, archive, checksum, nil)
}

// StageSignedRelease is [Client.StageRelease] with the signature that a node with --release-key
// requires. Pass it to [Client.StartTrial] too.
func (c *Client) StageSignedRelease(ctx context.Context, archive io.Reader, checksum string, signed *messages.SignedChecksums) (*messages.Installation, error) {
	ctx, cancel := context.WithCancel(ctx) // aborts the call after a read error
	defer cancel()
	upload, err := c.upgrades.StageRelease(ctx)
	if err != nil {
		return nil, c.translateError(ctx, err)
	}
	for {
		part := make([]byte, partSize)
		n, readErr := archive.Read(part)
		if readErr != nil && !errors.Is(readErr, io.EOF) {
			return nil, readErr
		}
		// The cause of a failed Send comes with the response.
		sendErr := upload.Send(&messages.ReleasePart{Data: part[:n], Archive: checksum, Signed: signed})
		atEOF := readErr != nil
		if sendErr != nil || atEOF {
			i, err := upload.CloseAndRecv()
			return i, c.translateError(ctx, err)
		}
		checksum, signed = "", nil // only the first part carries them
	}
}

// StartTrial restarts the node's agent from the staged release. The node keeps the release or
// rolls it back by itself, and [Client.Installation] reports the result.
func (c *Client) StartTrial(ctx context.Context, trial *messages.StartTrial) (*messages.Installation, error) {
	i, err := c.upgrades.StartTrial(ctx, trial)
	return i, c.translateError(ctx, err)
}
