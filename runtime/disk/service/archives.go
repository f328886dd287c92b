package service

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/internal/volumetar"
	"github.com/troupe-sh/troupe/messages/volumedata"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/disk/archive"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// Archives implements [volumedata.DiskDataServer]. It imports and exports the files of a volume as a tar stream.
type Archives struct {
	volumedata.UnimplementedDiskDataServer
	Store *disk.Store
}

type importStream = grpc.BidiStreamingServer[volumedata.ImportPart, volumedata.ImportStep]

// archiveStatus returns err as a gRPC status. It avoids Unavailable, which tells the caller that
// this node is down.
func archiveStatus(err error) error {
	s := status.Convert(toStatus(err))
	if s.Code() == codes.Unavailable {
		return status.Error(codes.Aborted, s.Message())
	}
	return s.Err()
}

// InspectDisk implements [volumedata.DiskDataServer].
func (a Archives) InspectDisk(ctx context.Context, m *volumedata.DiskName) (*volumedata.DiskContent, error) {
	content := &volumedata.DiskContent{}
	err := a.Store.View(ctx, m.Id, func(_ context.Context, dir string) error {
		f, err := os.Open(dir)
		if err != nil {
			return err
		}
		defer f.Close()
		if _, err = f.Readdirnames(1); err == io.EOF {
			content.Empty = true
			return nil
		}
		return err
	})
	return content, archiveStatus(err)
}

// ImportDisk implements [volumedata.DiskDataServer].
func (a Archives) ImportDisk(stream importStream) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	target := first.GetDisk()
	if target == nil {
		return status.Error(codes.InvalidArgument, "the first message must name the disk")
	}
	extractor := &archive.Extractor{Privileged: target.Privileged}
	err = a.Store.Work(stream.Context(), target.Id, disk.Fill, func(ctx context.Context, w *disk.Work) (err error) {
		if extractor.Tree, err = tree.Open(w.Path); err != nil {
			return err
		}
		defer extractor.Tree.Close()
		if err := stream.Send(&volumedata.ImportStep{Credit: volumedata.Window}); err != nil {
			return err
		}
		extractor.Capacity = w.Size
		extractor.Check = func() error { return nil }
		// A plain disk has no enforced size, and a thin one has no reserved space. Room(0) fails once the node's
		// free space is below its reserve.
		if w.Plain || w.Thin { // nothing else keeps the data from filling the node's disk
			extractor.Check = func() error { return w.Scratch.Room(0) }
		}
		var stat unix.Statfs_t
		if isImage := !w.Plain && w.Project == 0; isImage && unix.Statfs(w.Path, &stat) == nil {
			extractor.MaxFiles = int64(stat.Ffree) + 1
		}
		err = extractor.Extract(ctx, newUpload(ctx, stream))
		if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
			return fmt.Errorf("the data does not fit into the volume's %dMi: raise the PVC's storage request, and import again (%w)", w.Size>>20, err)
		}
		return err
	})
	if err != nil {
		return archiveStatus(err)
	}
	return stream.Send(&volumedata.ImportStep{Result: &volumedata.ImportResult{Entries: extractor.Entries, Bytes: extractor.Bytes, Warnings: extractor.Warnings.Lines()}})
}

// upload reads the data of an import. For flow control, the client can send one part per credit, and upload
// returns a credit for each part that it consumes.
type upload struct {
	ctx    context.Context
	stream importStream
	parts  chan *volumedata.ImportPart // closed if the stream breaks
	rest   []byte                      // the unread data of the current part
	ended  bool
}

// newUpload receives in a goroutine, so that a stalled sender cannot keep the disk from being removed.
func newUpload(ctx context.Context, stream importStream) *upload {
	u := &upload{ctx: ctx, stream: stream, parts: make(chan *volumedata.ImportPart)}
	go func() {
		defer close(u.parts)
		for {
			part, err := stream.Recv()
			if err != nil {
				return
			}
			select {
			case u.parts <- part:
			case <-ctx.Done():
				return
			}
		}
	}()
	return u
}

// Read implements [io.Reader].
func (u *upload) Read(b []byte) (int, error) {
	for len(u.rest) == 0 {
		if u.ended {
			return 0, io.EOF
		}
		select {
		case <-u.ctx.Done():
			return 0, context.Cause(u.ctx)
		case part := <-u.parts:
			if part == nil {
				return 0, errors.New("the upload was interrupted")
			}
			u.rest, u.ended = part.GetData(), part.GetEnd()
		}
		if err := u.stream.Send(&volumedata.ImportStep{Credit: 1}); err != nil {
			return 0, err
		}
	}
	n := copy(b, u.rest)
	u.rest = u.rest[n:]
	return n, nil
}

// ExportDisk implements [volumedata.DiskDataServer].
func (a Archives) ExportDisk(m *volumedata.DiskName, stream grpc.ServerStreamingServer[volumedata.ExportPart]) error {
	const inUseWarning = "a pod uses the volume, so the export is not a consistent snapshot: stop the pod first if it runs a database"
	return archiveStatus(a.Store.ViewInTurn(stream.Context(), m.Id, func(ctx context.Context, dir string) error {
		t, err := tree.Open(dir)
		if err != nil {
			return err
		}
		defer t.Close()
		scratch := a.Store.Scratch(m.Id)
		first, last := &volumedata.ExportPart{}, &volumedata.ExportPart{}
		if len(a.Store.Users(m.Id)) > 0 {
			first.Warnings = []string{inUseWarning}
		}
		if first.Bytes, err = t.Bytes(ctx, scratch); err != nil {
			return err
		}
		if err := stream.Send(first); err != nil {
			return err
		}
		var warnings volumetar.Warnings
		out := bufio.NewWriterSize(download{stream}, volumedata.PartSize)
		if err := archive.Write(ctx, out, t, scratch, &warnings); err != nil {
			return err
		}
		if err := out.Flush(); err != nil {
			return err
		}
		last.Warnings = warnings.Lines()
		if first.Warnings == nil && len(a.Store.Users(m.Id)) > 0 { // a pod started during the export
			last.Warnings = append(last.Warnings, inUseWarning)
		}
		return stream.Send(last)
	}))
}

// download sends the data of an export.
type download struct {
	stream grpc.ServerStreamingServer[volumedata.ExportPart]
}

// Write implements [io.Writer].
func (d download) Write(b []byte) (int, error) {
	for part := range slices.Chunk(b, volumedata.PartSize) {
		if err := d.stream.Send(&volumedata.ExportPart{Data: part}); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}
