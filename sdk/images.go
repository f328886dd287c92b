package sdk

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/messages"
)

// ImageUpload is an image for [Client.PushImage].
type ImageUpload struct {
	Names []string
	// Config is the image's configuration in the OCI or Docker format.
	Config []byte
	// WriteLayer writes the layer with that index in the configuration's rootfs.diff_ids. The
	// layer is a tar file, which may be compressed with gzip or zstd.
	WriteLayer func(index int, w io.Writer) error
	// Missing, if not nil, receives the indexes of the layers that will be sent.
	Missing func(indexes []int)
}

// PushImage makes an image available on every node, without a registry. It sends only the
// layers that the server lacks. In a cluster with several servers, it waits until a second
// server has a copy. The user needs the RBAC verb "push" on clusterimages.troupe.sh for each
// name's repository.
//
// The error wraps [errors.ErrUnsupported] if the server runs a release without cluster images.
func (c *Client) PushImage(ctx context.Context, image ImageUpload) (*messages.ImagePushed, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := messages.NewImagesClient(c.conn).PushImage(ctx)
	if err != nil {
		return nil, c.translateError(ctx, err)
	}
	// After a failed Send, Recv returns the reason.
	_ = stream.Send(&messages.PushPart{Part: &messages.PushPart_Header{Header: &messages.PushHeader{Names: image.Names, Config: image.Config}}})
	step, err := stream.Recv()
	if err != nil {
		return nil, c.translateError(ctx, err)
	}
	var missing []int
	for _, i := range step.MissingLayers {
		missing = append(missing, int(i))
	}
	if image.Missing != nil {
		image.Missing(missing)
	}
	w := &layerWriter{stream: stream}
	for _, i := range missing {
		if err = image.WriteLayer(i, w); err == nil {
			err = w.endLayer()
		}
		if w.closed {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("read layer %d: %w", i+1, err)
		}
	}
	if step, err = stream.Recv(); err != nil {
		return nil, c.translateError(ctx, err)
	}
	if step.Pushed == nil {
		return nil, errors.New("the server ended the push without a result")
	}
	return step.Pushed, nil
}

// layerWriter sends layers in messages of partSize bytes.
type layerWriter struct {
	stream grpc.BidiStreamingClient[messages.PushPart, messages.PushStep]
	part   []byte
	closed bool // the server has ended the call
}

// Write implements [io.Writer].
func (w *layerWriter) Write(b []byte) (written int, err error) {
	for written < len(b) && err == nil {
		n := min(len(b)-written, partSize-len(w.part))
		w.part = append(w.part, b[written:written+n]...)
		written += n
		if len(w.part) == partSize {
			err = w.flush()
		}
	}
	return written, err
}

func (w *layerWriter) flush() error {
	part := w.part
	w.part = make([]byte, 0, partSize)
	return w.send(&messages.PushPart{Part: &messages.PushPart_Data{Data: part}})
}

func (w *layerWriter) endLayer() error {
	if err := w.flush(); err != nil {
		return err
	}
	return w.send(&messages.PushPart{Part: &messages.PushPart_EndOfLayer{EndOfLayer: true}})
}

func (w *layerWriter) send(m *messages.PushPart) error {
	err := w.stream.Send(m)
	w.closed = w.closed || err != nil
	return err
}

// ClusterImages lists the images that were pushed to the cluster or loaded on a server, and the
// architectures of the cluster's nodes. The list has only the images that the user can push.
func (c *Client) ClusterImages(ctx context.Context) (*messages.ClusterImageList, error) {
	l, err := messages.NewImagesClient(c.conn).ListClusterImages(ctx, &messages.ListClusterImages{})
	return l, c.translateError(ctx, err)
}

// DeleteImage is [Client.RemoveImage] with all options of the request, and with the response.
func (c *Client) DeleteImage(ctx context.Context, m *messages.RemoveImage) (*messages.ImageRemoved, error) {
	removed, err := c.agent.RemoveImage(ctx, m)
	return removed, c.translateError(ctx, err)
}
