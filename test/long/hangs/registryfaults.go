package hangs

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/test/lab"
)

// slowRegistry serves one image, and delays the first download of its last layer.
type slowRegistry struct {
	inner     *suite.Registry
	image     string
	digest    string
	layer     []byte
	duration  time.Duration
	downloads atomic.Int32
}

// startSlowRegistry runs a registry on the server, whose first download trickles for a duration.
func (s *scenario) startSlowRegistry(duration time.Duration) *slowRegistry {
	name := s.namespace + ".test"
	layer := must.Get(random.Layer(64<<10, types.DockerLayer))(s.t)
	r := &slowRegistry{
		inner:    suite.NewRegistry(),
		image:    name + "/app:1",
		digest:   must.Get(layer.Digest())(s.t).String(),
		layer:    must.Get(io.ReadAll(must.Get(layer.Compressed())(s.t)))(s.t),
		duration: duration,
	}
	must.Succeed(s.t, r.inner.Push("app:1", must.Get(mutate.AppendLayers(lab.ImageOf(s.t, "busybox"), layer))(s.t)))

	var listener net.Listener
	must.Succeed(s.t, s.server.In(func() (err error) {
		listener, err = net.Listen("tcp", s.server.Addr.String()+":0")
		return err
	}))
	server := &http.Server{Handler: r}
	go func() { _ = server.Serve(listener) }() // until it is closed
	s.t.Cleanup(func() { _ = server.Close() })

	dir := filepath.Join(s.certsDir, name)
	hosts := fmt.Appendf(nil, "server = \"http://%s\"\n", listener.Addr())
	must.Succeed(s.t, os.Mkdir(dir, 0o755), os.WriteFile(filepath.Join(dir, "hosts.toml"), hosts, 0o644))
	return r
}

// ServeHTTP implements [http.Handler].
func (r *slowRegistry) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	const chunks = 32
	isDownload := request.Method == http.MethodGet && strings.HasSuffix(request.URL.Path, r.digest)
	if !isDownload || r.downloads.Add(1) > 1 {
		r.inner.ServeHTTP(w, request)
		return
	}
	w.Header().Set("Content-Length", strconv.Itoa(len(r.layer)))
	for chunk := range slices.Chunk(r.layer, len(r.layer)/chunks+1) {
		_ = http.NewResponseController(w).Flush() // an error also ends the request's context
		select {
		case <-time.After(r.duration / chunks):
			_, _ = w.Write(chunk)
		case <-request.Context().Done():
			return
		}
	}
}
