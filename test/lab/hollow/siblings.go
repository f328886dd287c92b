package hollow

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/messages"
)

// withoutSiblings discards the Node objects of the other hollow nodes after they have
// arrived. The servers do all their work, but the process does not hold N copies of N Nodes.
func withoutSiblings(node string) grpc.StreamClientInterceptor {
	return func(ctx context.Context, d *grpc.StreamDesc, c *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
		stream, err := open(ctx, d, c, method, o...)
		if err != nil {
			return nil, err
		}
		return filteredFeed{stream, node}, nil
	}
}

type filteredFeed struct {
	grpc.ClientStream
	node string
}

// RecvMsg implements [grpc.ClientStream].
func (f filteredFeed) RecvMsg(m any) error {
	err := f.ClientStream.RecvMsg(m)
	if part, ok := m.(*messages.FeedPart); ok && err == nil {
		part.Changes = slices.DeleteFunc(part.Changes, f.isSibling)
	}
	return err
}

// isSibling keeps a change that it cannot decode, so that the feed client reports it.
func (f filteredFeed) isSibling(change []byte) bool {
	var m messages.FeedChange
	if proto.Unmarshal(change, &m) != nil {
		return false
	}
	key := m.GetKey()
	return key.GetResource() == "nodes" && key.GetName() != f.node && strings.HasPrefix(key.GetName(), namePrefix)
}
