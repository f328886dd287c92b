package apiserver

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/internal/linger"
)

// Relay serves the streams of local pods, and forwards requests for other pods to their nodes.
type Relay struct {
	Local Streams
	Node  string // this node's name
	// Address returns the HOST:PORT of another node's agent.
	Address func(node string) (string, error)
	// Transport authenticates as this node. It must use HTTP/1.1, which streams upgrade from.
	Transport http.RoundTripper
	Log       *slog.Logger
}

var _ Streams = (*Relay)(nil)

// ServeLog implements [Streams].
func (s *Relay) ServeLog(w http.ResponseWriter, r *http.Request, pod *corev1.Pod, o *corev1.PodLogOptions) {
	if s.localPodOrForward(w, r, pod) {
		s.Local.ServeLog(w, r, pod, o)
	}
}

// ServeExec implements [Streams].
func (s *Relay) ServeExec(w http.ResponseWriter, r *http.Request, pod *corev1.Pod, o *corev1.PodExecOptions) {
	if s.localPodOrForward(w, r, pod) {
		s.Local.ServeExec(w, r, pod, o)
	}
}

// ServeAttach implements [Streams].
func (s *Relay) ServeAttach(w http.ResponseWriter, r *http.Request, pod *corev1.Pod, o *corev1.PodAttachOptions) {
	if s.localPodOrForward(w, r, pod) {
		s.Local.ServeAttach(w, r, pod, o)
	}
}

// ServePortForward implements [Streams].
func (s *Relay) ServePortForward(w http.ResponseWriter, r *http.Request, pod *corev1.Pod, o *corev1.PodPortForwardOptions) {
	if s.localPodOrForward(w, r, pod) {
		s.Local.ServePortForward(w, r, pod, o)
	}
}

// relayedHeader names the node that forwarded a request, and prevents a second hop.
const relayedHeader = "Troupe-Relayed-By"

// podVersionHeader is the pod's resourceVersion on the node that forwarded a request.
const podVersionHeader = "Troupe-Pod-Version"

// podVersionWait is short, because a node that has lost its watch stream must still serve its containers.
const podVersionWait = 3 * time.Second

// localPodOrForward is localOrForward for a pod's node.
func (s *Relay) localPodOrForward(w http.ResponseWriter, r *http.Request, pod *corev1.Pod) bool {
	r = r.Clone(r.Context())
	r.Header.Set(podVersionHeader, pod.ResourceVersion)
	return s.localOrForward(w, r, pod.Spec.NodeName, "pod "+pod.Name)
}

// withRelayedPod delays a forwarded request until the replica has the version of the pod that the client may have seen.
// A worker node's replica lags behind the servers', so it could deny that a container has started.
func (s *Server) withRelayedPod(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if version, ok := relayedPodVersion(r); ok {
			ctx, cancel := context.WithTimeout(r.Context(), podVersionWait)
			_ = s.config.Store.Hub().Reached(ctx, version) // after the timeout, the older version has to do
			cancel()
		}
		h.ServeHTTP(w, r)
	})
}

// relayedPodVersion ignores the header unless r is a stream, so that no client can hold the slots of short requests with it.
func relayedPodVersion(r *http.Request) (version uint64, ok bool) {
	header := r.Header.Get(podVersionHeader)
	if header == "" {
		return 0, false
	}
	info, ok := request.RequestInfoFrom(r.Context())
	version, err := strconv.ParseUint(header, 10, 64)
	return version, ok && err == nil && longRunning(r, info)
}

// localOrForward reports whether node is this node. If not, it forwards the request or writes an error, in which
// what names the request's subject.
func (s *Relay) localOrForward(w http.ResponseWriter, r *http.Request, node, what string) bool {
	if node == s.Node {
		return true
	}
	if by := r.Header.Get(relayedHeader); by != "" {
		writeStatus(w, r, apierrors.NewServiceUnavailable(fmt.Sprintf("%s is on node %s, but node %s forwarded the request to node %s: try again", what, node, by, s.Node)).Status())
		return false
	}
	address, err := s.Address(node)
	if err != nil {
		writeStatus(w, r, apierrors.NewServiceUnavailable(fmt.Sprintf("%s is on node %s: %v", what, node, err)).Status())
		return false
	}
	proxy := &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(&url.URL{Scheme: "https", Host: address})
			p.Out.Header.Set(relayedHeader, s.Node)
		},
		Transport:     s.Transport,
		FlushInterval: -1, // flush after each write
		ErrorLog:      slog.NewLogLogger(s.Log.Handler(), slog.LevelDebug),
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			writeStatus(w, r, apierrors.NewServiceUnavailable(fmt.Sprintf("%s: node %s is not responding at %s: %v", what, node, address, err)).Status())
		},
	}
	ctx := listener.Want(r.Context(), node) // the peer's certificate must be that node's
	// linger lets the client of an upgraded connection get the last bytes before it closes.
	proxy.ServeHTTP(linger.ResponseWriter(w), r.WithContext(ctx))
	return false
}
