package sdk

import (
	"context"
	"fmt"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/messages/volumedata"
)

// ImportOptions are the options of [Client.ImportVolume].
type ImportOptions struct {
	// Node is the node for the data. The default is the volume's node, or for a pending PVC one
	// on which its workload can run.
	Node string
	// Replace allows a volume that has files. They are kept like the data of a deleted PVC.
	Replace bool
	// DryRun only checks that the import could start. The archive is not read, and the result is empty.
	DryRun bool
}

// ImportVolume makes the files of an uncompressed tar archive the data of a PersistentVolumeClaim
// that no pod uses. If archive fails or is truncated, the volume is unchanged. The user must be
// able to get and update the PVC, and to create pods in its namespace.
//
// After an error, one call of archive's Read method can still be in progress. The error wraps
// [errors.ErrUnsupported] if the server runs a release without this call.
func (c *Client) ImportVolume(ctx context.Context, namespace, claim string, archive io.Reader, o ImportOptions) (*volumedata.ImportResult, error) {
	callCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := volumedata.NewVolumeDataClient(c.conn).ImportVolume(callCtx)
	if err != nil {
		return nil, c.translateError(ctx, err)
	}
	target := &volumedata.VolumeTarget{Claim: &volumedata.ClaimName{Namespace: namespace, Name: claim}, Node: o.Node, Replace: o.Replace, DryRun: o.DryRun}
	_ = stream.Send(&volumedata.ImportPart{Part: &volumedata.ImportPart_Volume{Volume: target}}) // Recv returns the reason
	// Flow control: the server grants credit, and each unit allows one more message.
	credit := make(chan struct{}, volumedata.Window)
	readErr := make(chan error, 1)
	go func() {
		if err := sendArchive(callCtx, stream, archive, credit); err != nil {
			readErr <- err
			// Close without the end message, which aborts the import. The server responds once it has released the volume.
			_ = stream.CloseSend()
		}
	}()
	for {
		step, err := stream.Recv()
		switch {
		case err != nil && len(readErr) > 0:
			return nil, <-readErr
		case err != nil:
			return nil, c.translateError(ctx, err)
		case step.Result != nil:
			return step.Result, nil
		}
		free := cap(credit) - len(credit) // never block on excess credit
		for range min(int(step.Credit), free) {
			credit <- struct{}{}
		}
	}
}

// sendArchive sends one part per unit of credit, and then the end message. It returns only errors
// from reading archive.
func sendArchive(ctx context.Context, stream grpc.BidiStreamingClient[volumedata.ImportPart, volumedata.ImportStep], archive io.Reader, credit <-chan struct{}) error {
	ended := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-credit:
		}
		data := make([]byte, volumedata.PartSize)
		n := 0
		for n < len(data) && !ended { // io.ReadFull would hide the io.ErrUnexpectedEOF of a decompressor
			read, err := archive.Read(data[n:])
			n += read
			ended = err == io.EOF
			if err != nil && !ended {
				return err
			}
		}
		part := &volumedata.ImportPart{Part: &volumedata.ImportPart_Data{Data: data[:n]}}
		if n == 0 {
			part.Part = &volumedata.ImportPart_End{End: true}
		}
		failed := stream.Send(part) != nil
		if failed || n == 0 { // Recv returns the reason
			return nil
		}
	}
}

// VolumeExport is the data of a volume as an uncompressed tar archive. Read returns io.EOF only
// at the end of a complete archive. The server stops an export that is not read for a minute.
type VolumeExport struct {
	// Bytes is the sum of the files' sizes when the export began.
	Bytes int64

	ctx    context.Context
	cancel context.CancelFunc
	client *Client
	stream grpc.ServerStreamingClient[volumedata.ExportPart]
	unread []byte
}

// ExportVolume reads the data of a PersistentVolumeClaim. The user must be able to get the PVC, and
// to create pods in its namespace. If a pod uses the volume, the archive is not a consistent snapshot.
// That and any skipped files are reported as warnings; see [WithWarnings].
//
// Close the result. The error wraps [errors.ErrUnsupported] if the server runs a release without this call.
func (c *Client) ExportVolume(ctx context.Context, namespace, claim string) (*VolumeExport, error) {
	callCtx, cancel := context.WithCancel(ctx)
	stream, err := volumedata.NewVolumeDataClient(c.conn).ExportVolume(callCtx, &volumedata.ClaimName{Namespace: namespace, Name: claim})
	e := &VolumeExport{ctx: ctx, cancel: cancel, client: c, stream: stream}
	if err == nil {
		err = e.receive()
	}
	if err != nil {
		cancel()
		return nil, c.translateError(ctx, err)
	}
	return e, nil
}

func (e *VolumeExport) receive() error {
	part, err := e.stream.Recv()
	if err == nil {
		e.unread = part.Data
		e.Bytes = max(e.Bytes, part.Bytes)
		warn(e.ctx, part.Warnings)
	}
	return err
}

// Read implements [io.Reader].
func (e *VolumeExport) Read(b []byte) (int, error) {
	for len(e.unread) == 0 {
		switch err := e.receive(); {
		case err == io.EOF:
			return 0, err
		case status.Code(err) == codes.Internal: // the server has reset the stream, which carries no reason
			return 0, fmt.Errorf("the server stopped the export, as it does if no data is read for a minute: repeat it with a faster destination, such as a local file (%w)",
				e.client.translateError(e.ctx, err))
		case err != nil:
			return 0, e.client.translateError(e.ctx, err)
		}
	}
	n := copy(b, e.unread)
	e.unread = e.unread[n:]
	return n, nil
}

// Close stops the export if it is still running.
func (e *VolumeExport) Close() error {
	e.cancel()
	return nil
}
