package service

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/net/webdav"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/host"
)

// webdavHandler serves the backup repository in dir to Kopia by WebDAV, below prefix. Local backups use it too,
// because Kopia's own file system storage does not fsync.
func webdavHandler(dir string, root *messages.RepositoryRoot, prefix string, verb order.Verb) (http.Handler, error) {
	if err := checkMounted(dir, root); err != nil {
		return nil, err
	}
	var stat unix.Statfs_t
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("open the repository directory: %w", err)
	}
	if err := unix.Statfs(dir, &stat); err != nil {
		return nil, fmt.Errorf("stat %s: %w", dir, err)
	}
	evictionThreshold := host.StorageLeast(int64(stat.Blocks) * stat.Bsize)
	if root.GetAutomatic() {
		evictionThreshold = automaticSpare(evictionThreshold)
	}
	files := &webdav.Handler{Prefix: prefix, FileSystem: webdav.Dir(dir), LockSystem: webdav.NewMemLS()}
	moves := &webdav.Handler{Prefix: prefix, FileSystem: syncingDir{webdav.Dir(dir)}, LockSystem: files.LockSystem}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "COPY" { // Kopia does not use it, and it would bypass the free space check
			http.Error(w, "COPY is not supported", http.StatusMethodNotAllowed)
			return
		}
		if r.Method == "MOVE" {
			moves.ServeHTTP(w, r)
			return
		}
		if r.Method == "PROPFIND" {
			serveListing(*files, w, r)
			return
		}
		room := tree.Scratch{Dir: dir, Spare: spareAfterUpload(verb, strings.TrimPrefix(r.URL.Path, prefix), r.ContentLength, evictionThreshold)}
		if r.Method == http.MethodPut && room.Room(max(r.ContentLength, 0)) != nil {
			_, _ = io.Copy(io.Discard, r.Body) // so that the client reads the response
			w.WriteHeader(http.StatusInsufficientStorage)
			return
		}
		if r.Method == http.MethodPut {
			r = r.WithContext(r.Context()) // a copy: the server inspects the original's body
			r.Body = batchedBody{r.Body}
		}
		files.ServeHTTP(w, r)
	}), nil
}

// spareAfterUpload returns the free space that the upload of a file must leave. Backups stay above the threshold at
// which pods are evicted. Their data stops earlier, so that backups can still be expired and packs be rewritten. Only the
// records of the maintenance can go below the threshold, because freeing space needs them.
func spareAfterUpload(verb order.Verb, file string, size, evictionThreshold int64) int64 {
	const headroom, largestRecord = 64 << 20, 1 << 20
	// Kopia stores the contents of files in p, and directories and manifests in q.
	isData := strings.HasPrefix(file, "/p") || strings.HasPrefix(file, "/q") && size > largestRecord
	switch {
	case verb != order.Maintain && isData:
		return evictionThreshold + min(evictionThreshold/10, headroom)
	case verb == order.Maintain && !isData:
		return evictionThreshold / 10
	}
	return evictionThreshold
}

// syncingDir is the WebDAV file system for renames. It syncs the file, and replaces the destination atomically.
type syncingDir struct{ webdav.Dir }

// RemoveAll implements [webdav.FileSystem]. The server calls it for the destination, which must never be missing:
// the schedule of the maintenance is replaced in this way.
func (syncingDir) RemoveAll(context.Context, string) error { return nil }

// Rename implements [webdav.FileSystem]. Kopia finishes every upload with a rename.
func (d syncingDir) Rename(ctx context.Context, from, to string) error {
	hostPath := func(name string) string { return filepath.Join(string(d.Dir), path.Clean("/"+name)) }
	f, err := os.Open(hostPath(from))
	if err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := d.Dir.Rename(ctx, from, to); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(hostPath(to)))
}

// serveRepository serves a local or remote repository directory at a secret loopback URL until ctx ends. It passes
// permanent errors to fail, because Kopia would retry them for a long time.
func (s *Server) serveRepository(ctx context.Context, r *messages.Repository, verb order.Verb, fail func(error)) (string, error) {
	var h http.Handler
	var err error
	prefix := "/" + rand.Text()
	if t := r.GetTicket(); t != nil { // the directory is on another node, which issued this access token
		prefix = ticketPath + t.Secret
		h, err = s.proxy(ctx, t.Node, fail)
	} else {
		h, err = webdavHandler(r.GetFolder(), r.GetRoot(), prefix, verb)
	}
	if err != nil {
		return "", err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, prefix+"/") {
			http.NotFound(w, r)
			return
		}
		h.ServeHTTP(statusWatcher{w, fail}, r)
	})}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	go func() { fail(server.Serve(l)) }()
	return "http://" + l.Addr().String() + prefix, nil
}

// proxy returns a handler that forwards Kopia's requests to the node that has the repository directory.
func (s *Server) proxy(ctx context.Context, node string, fail func(error)) (http.Handler, error) {
	transport, err := s.config.To(node)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, transport.CloseIdleConnections)
	return &httputil.ReverseProxy{
		Transport:  transport,
		BufferPool: &batches,
		ModifyResponse: func(r *http.Response) error {
			if r.StatusCode == http.StatusMultiStatus {
				return readWholeListing(r)
			}
			r.Body = batchedBody{r.Body}
			return nil
		},
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "https", Host: node})
			r.Out.Host = r.In.Host // must match the Destination header of a MOVE
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Op == "dial" {
				fail(fmt.Errorf("node %s %w: %w", node, errUnavailable, err))
			}
			w.WriteHeader(http.StatusBadGateway)
		},
	}, nil
}

// statusWatcher is a response to Kopia. It calls fail if the status is a permanent error.
type statusWatcher struct {
	http.ResponseWriter
	fail func(error)
}

// WriteHeader implements [http.ResponseWriter].
func (w statusWatcher) WriteHeader(code int) {
	switch code {
	case http.StatusInsufficientStorage:
		w.fail(fmt.Errorf("%w in the repository directory: free space there, keep fewer backups, or back up to another repository", tree.ErrNoRoom))
	case http.StatusFailedDependency:
		w.fail(fmt.Errorf("the repository directory cannot be listed (%s): check its disk and permissions", w.Header().Get(causeHeader)))
	case http.StatusGone:
		w.fail(fmt.Errorf("the repository's node %w for this transfer: the transfer ticket is no longer valid", errUnavailable))
	}
	w.ResponseWriter.WriteHeader(code)
}
