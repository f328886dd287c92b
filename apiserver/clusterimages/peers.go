package clusterimages

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
)

const (
	statusRoute   = "/troupe/image-status"
	statusTimeout = 10 * time.Second
	statusLimit   = 8 << 20 // bytes of a request or a response
)

// statusRequest asks a node about images.
type statusRequest struct {
	Images []imagecatalog.Entry `json:"images"`
	Usage  bool                 `json:"usage"` // also set Unused
	Mark   string               `json:"mark"`  // identifies a catalog; if the node has that one, also set Removed
}

// imageStatus is a node's response for one image. Only a server with a current replica sets
// Unused and Removed.
type imageStatus struct {
	Stored  bool `json:"stored"`  // the node can serve the image
	Absent  bool `json:"absent"`  // the node cannot run the image, and is not about to store it
	Unused  bool `json:"unused"`  // no workload needs the image
	Removed bool `json:"removed"` // the catalog does not list the name
}

// Serve responds to other nodes' requests for blobs and for the status of images, and passes all
// other requests to next. sender returns the node that a request comes from, if any, and pulled
// opens the layers of images from registries.
func (s *Service) Serve(next http.Handler, sender func(*http.Request) string, pulled layers.Open) http.Handler {
	open := func(ctx context.Context, repository string, wanted func(digest.Digest) bool) (layers.Blob, error) {
		manifest, ok := layers.ClusterImage(repository)
		if !ok {
			return pulled(ctx, repository, wanted)
		}
		// Serve only images in the catalog. Knowing a private image's manifest digest must not grant access to it,
		// because digests appear in pod statuses.
		if c, _ := s.readCatalog(); !slices.ContainsFunc(c.Images, func(e imagecatalog.Entry) bool { return e.Manifest == manifest }) {
			return nil, container.ErrNotFound
		}
		return s.config.Store.ClusterBlob(ctx, manifest, wanted)
	}
	return layers.Serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != statusRoute || sender(r) == "" {
			next.ServeHTTP(w, r)
			return
		}
		var q statusRequest
		if err := json.NewDecoder(io.LimitReader(r.Body, statusLimit)).Decode(&q); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		all, err := s.localStatus(r.Context(), q)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_ = json.NewEncoder(w).Encode(all) // the client sees a truncated response
	}), sender, open)
}

// localStatus returns this node's status of each image in q, in the same order.
func (s *Service) localStatus(ctx context.Context, q statusRequest) ([]imageStatus, error) {
	changing := s.nameLocks.locked() // before the copies are listed: a push writes the catalog first
	copies, err := s.config.Store.Copies(ctx, q.Images...)
	if err != nil {
		return nil, err
	}
	type nameAndArch struct{ name, arch string }
	localCopies := map[nameAndArch]imagecatalog.Entry{}
	for _, c := range copies {
		localCopies[nameAndArch{c.Name, c.Arch}] = c.Entry
	}
	needsCurrentState := q.Usage || q.Mark != ""
	replicaCurrent := s.config.Server && needsCurrentState && s.config.Verify(ctx) == nil
	unused := func(imagecatalog.Entry) bool { return false }
	if q.Usage && replicaCurrent {
		if unused, err = s.unusedFunc(); err != nil {
			return nil, err
		}
	}
	catalog, mark := s.readCatalog()
	statuses := make([]imageStatus, len(q.Images))
	for i, e := range q.Images {
		local := localCopies[nameAndArch{e.Name, e.Arch}]
		_, listed := catalog.Get(e.Name, e.Arch)
		statuses[i] = imageStatus{
			Stored:  local.Name != "" && local.Manifest == e.Manifest,
			Absent:  local.ID != e.ID && !slices.Contains(changing, e.Name),
			Unused:  unused(e),
			Removed: replicaCurrent && q.Mark != "" && q.Mark == mark && !listed,
		}
	}
	return statuses, nil
}

func requestStatus(ctx context.Context, node string, transport http.RoundTripper, q statusRequest) ([]imageStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	body, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+node+statusRoute, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("node %s responded with %s", node, response.Status)
	}
	var all []imageStatus
	if err := json.NewDecoder(io.LimitReader(response.Body, statusLimit)).Decode(&all); err != nil || len(all) != len(q.Images) {
		return nil, fmt.Errorf("node %s sent an invalid image status", node)
	}
	return all, nil
}

// awaitCopy returns the first of the servers that stores e, or "" if none does before ctx ends.
func awaitCopy(ctx context.Context, servers layers.Nodes, e imagecatalog.Entry) string {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan string, len(servers))
	for node, transport := range servers {
		go func() {
			for ctx.Err() == nil {
				all, err := requestStatus(ctx, node, transport, statusRequest{Images: []imagecatalog.Entry{e}})
				if err == nil && all[0].Stored {
					results <- node
					return
				}
				time.Sleep(retryAfter)
			}
			results <- ""
		}()
	}
	for range servers {
		if node := <-results; node != "" {
			return node
		}
	}
	return ""
}
