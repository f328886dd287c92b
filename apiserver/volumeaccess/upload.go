package volumeaccess

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

// This file relays a volume import from the client to the volume's node. Flow control is by credit: the node
// grants a number of parts, and the client must not send more.

// idleTimeout is how long a client can hold a volume without sending anything.
const idleTimeout = 5 * time.Minute

// upload is the data that a client sends.
type upload struct {
	client     grpc.ServerStreamingServer[volumedata.ImportStep]
	parts      <-chan *volumedata.ImportPart
	privileged bool // the client is a cluster administrator
}

// receiveParts reads the client's messages as they arrive, because gRPC would buffer them without
// a limit. It calls abort if the client exceeds its credit or stops before the end.
func receiveParts(client importStream, abort context.CancelCauseFunc) <-chan *volumedata.ImportPart {
	parts := make(chan *volumedata.ImportPart, volumedata.Window)
	go func() {
		for ended := false; ; {
			part, err := client.Recv()
			switch {
			case err == io.EOF && ended:
				return
			case err != nil:
				abort(context.Canceled)
				return
			}
			overCredit := len(parts) == cap(parts)
			oversized := len(part.GetData()) > volumedata.PartSize
			neitherDataNorEnd := part.GetData() == nil && !part.GetEnd()
			if ended || overCredit || oversized || neitherDataNorEnd {
				abort(errors.New("the client sent an unexpected message, or exceeded its credit"))
				return
			}
			ended = part.GetEnd()
			parts <- part
		}
	}()
	return parts
}

// relay passes the data to a disk's node, and the node's credit to the client.
func (u *upload) relay(ctx context.Context, disks volumedata.DiskDataClient, to persistent.Place) (*volumedata.ImportResult, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	node, err := disks.ImportDisk(ctx)
	if err != nil {
		return nil, nodeError(to.Node, err)
	}
	// After a failed Send, Recv returns the reason.
	_ = node.Send(&volumedata.ImportPart{Part: &volumedata.ImportPart_Disk{Disk: &volumedata.DiskTarget{Id: to.Disk, Privileged: u.privileged}}})
	credit := make(chan struct{}, volumedata.Window)
	go u.forward(ctx, node.Send, credit, cancel)
	for {
		step, err := node.Recv()
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case err != nil:
			return nil, nodeError(to.Node, err)
		case step.Result != nil:
			step.Result.Node = to.Node
			return step.Result, nil
		}
		for range min(int(step.Credit), cap(credit)-len(credit)) {
			credit <- struct{}{}
		}
		if err := u.client.Send(step); err != nil {
			return nil, context.Canceled
		}
	}
}

// forward sends one of the client's parts for each credit, so the node's memory does not depend on the client.
func (u *upload) forward(ctx context.Context, send func(*volumedata.ImportPart) error, credit <-chan struct{}, abort context.CancelCauseFunc) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-credit:
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(idleTimeout):
			abort(fmt.Errorf("the client sent no data for %s", idleTimeout))
			return
		case part := <-u.parts:
			if send(part) != nil || part.GetEnd() {
				return
			}
		}
	}
}
