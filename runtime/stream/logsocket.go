package stream

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/gorilla/websocket"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/streaming/pkg/httpstream/wsstream"

	"github.com/troupe-sh/troupe/internal/linger"
	"github.com/troupe-sh/troupe/runtime/logs"
)

// serveLogSocket sends a log over a WebSocket: an empty message, and then chunks of the log.
func (s *Streams) serveLogSocket(w http.ResponseWriter, r *http.Request, path string, o logs.Options) {
	protocols := wsstream.NewDefaultReaderProtocols()
	requested := websocket.Subprotocols(r)
	isSupported := func(protocol string) bool {
		_, ok := protocols[protocol]
		return ok
	}
	if len(requested) > 0 && !slices.ContainsFunc(requested, isSupported) { // wsstream would wait for ever
		supported := slices.DeleteFunc(slices.Sorted(maps.Keys(protocols)), func(p string) bool { return p == "" })
		writeError(w, apierrors.NewBadRequest(fmt.Sprintf("WebSocket subprotocol %s is not supported for logs: request %s, or no subprotocol", strings.Join(requested, ", "), strings.Join(supported, " or "))))
		return
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	from, to := io.Pipe()
	defer from.Close()
	go func() { to.CloseWithError(logs.Read(ctx, path, o, to)) }()
	const emptyMessageFirst = true
	err := wsstream.NewReader(from, emptyMessageFirst, protocols).Copy(linger.ResponseWriter(w), r)
	if err != nil && ctx.Err() == nil {
		s.config.Log.Debug("log stream ended early", "path", path, "error", err)
	}
}
