package imageresolver

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/podimage"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file has both ends of a server's call to a node.

const (
	route          = "/troupe/provide-image"
	maxMessageSize = 4 << 20
	maxLookups     = 32 // nodes that one query calls concurrently
)

type nodeRequest struct {
	Image pod.ProvideImage `json:"image"`
	// LookUp only reads the node's tag. That checks no credentials, so no user may see the response.
	LookUp bool `json:"lookUp"`
	// Measure only queries the node's [Shortage].
	Measure bool `json:"measure"`
}

type nodeResponse struct {
	Image  podimage.Image `json:"image"`
	Error  string         `json:"error"`
	Absent bool           `json:"absent"` // the node lacks the image, and was not to pull it

	Shortage Shortage `json:"shortage"`
}

var errAbsent = errors.New(`the image is not present, and the pull policy is "never": push it with "troupe image push", or allow a pull`)

// pullError is a node's failure to pull from a registry.
type pullError struct{ error }

// Serve responds to the calls of servers, and passes all other requests to next. sender returns the node that a
// request comes from, if any.
func (s *Service) Serve(next http.Handler, sender func(*http.Request) string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != route || s.config.Servers()[sender(r)] == nil {
			next.ServeHTTP(w, r)
			return
		}
		var request nodeRequest
		body, err := io.ReadAll(io.LimitReader(r.Body, maxMessageSize))
		if err == nil {
			err = json.Unmarshal(body, &request)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), pullTimeout)
		defer cancel()
		_ = json.NewEncoder(w).Encode(s.respond(ctx, request)) // the client sees a truncated response
	})
}

func (s *Service) respond(ctx context.Context, request nodeRequest) nodeResponse {
	if request.Measure {
		return nodeResponse{Shortage: s.config.Shortage()}
	}
	var found container.Image
	var err error
	if request.LookUp {
		found, err = s.config.Image(ctx, request.Image.Name)
	} else {
		found, err = s.config.Provide(ctx, request.Image)
	}
	if err != nil {
		return nodeResponse{Error: err.Error(), Absent: request.Image.Policy == corev1.PullNever && errors.Is(err, container.ErrNotFound)}
	}
	fullName, _ := container.ImageName(request.Image.Name) // the runtime has accepted the name
	tag := found.Tags[fullName]
	return nodeResponse{Image: podimage.Image{
		Digest: tag.Digest, Tagged: tag.At.UTC(), IDs: []string{found.ID}, Imported: found.Pulled[fullName] == nil, Volumes: found.Volumes,
	}}
}

// call sends a request to a node, which can be this one.
func (s *Service) call(ctx context.Context, peers layers.Nodes, node string, request nodeRequest) (image podimage.Image, err error) {
	var response nodeResponse
	if node == s.config.Node {
		response = s.respond(ctx, request)
	} else if response, err = post(ctx, peers[node], node, request); err != nil {
		return image, fmt.Errorf("call node %s: %w", node, err)
	}
	switch {
	case response.Error == "":
		return response.Image, nil
	case response.Absent:
		return image, errAbsent
	case request.Image.Policy == corev1.PullNever:
		return image, errors.New(response.Error)
	}
	return image, pullError{errors.New(response.Error)}
}

// post returns [errors.ErrUnsupported] for an older node, whose API server rejects the route.
func post(ctx context.Context, transport http.RoundTripper, node string, request nodeRequest) (response nodeResponse, _ error) {
	if transport == nil {
		return response, errors.New("its address is unknown")
	}
	body, err := json.Marshal(request)
	if err != nil {
		return response, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+node+route, bytes.NewReader(body))
	if err != nil {
		return response, err
	}
	r.Close = true // the transport serves only this query
	received, err := transport.RoundTrip(r)
	if err != nil {
		return response, err
	}
	defer received.Body.Close()
	switch received.StatusCode {
	case http.StatusOK:
		err = json.NewDecoder(io.LimitReader(received.Body, maxMessageSize)).Decode(&response)
		return response, err
	case http.StatusForbidden, http.StatusNotFound:
		return response, errors.ErrUnsupported
	}
	return response, errors.New(received.Status)
}

// readTags returns what a name refers to on each node that has it and responds in time.
func (s *Service) readTags(ctx context.Context, peers layers.Nodes, nodes []*corev1.Node, name string) map[string]podimage.Image {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	tags := map[string]podimage.Image{}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(maxLookups)
	for _, n := range nodes {
		if !nodecondition.IsReady(n) {
			continue
		}
		group.Go(func() error {
			tag, err := s.call(ctx, peers, n.Name, nodeRequest{Image: pod.ProvideImage{Name: name}, LookUp: true})
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				tags[n.Name] = tag
			}
			return err
		})
	}
	_ = group.Wait() // most errors mean that the node lacks the image
	return tags
}
