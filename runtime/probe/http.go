package probe

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	kubeprobe "k8s.io/kubernetes/pkg/probe"
	httpprobe "k8s.io/kubernetes/pkg/probe/http"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// maxHeaderBytes limits a response's headers. Go's default would let each probe hold 10 MiB.
const maxHeaderBytes = 256 << 10

// newTransport behaves like the kubelet's: no proxy, reuse, compression or certificate check.
func newTransport() *http.Transport {
	return utilnet.SetTransportDefaults(&http.Transport{
		DialContext: kubeprobe.ProbeDialer().DialContext, Proxy: http.ProxyURL(nil), MaxResponseHeaderBytes: maxHeaderBytes,
		DisableCompression: true, DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
	})
}

// httpGet runs an HTTP probe, and copies the body of an error response to body.
func (p *Prober) httpGet(ctx context.Context, t pod.Target, get *corev1.HTTPGetAction, timeout time.Duration, body io.Writer) (kubeprobe.Result, string, error) {
	request, err := newRequest(get, t, "probe")
	if err != nil {
		return kubeprobe.Unknown, "", err
	}
	if get.Host != "" || t.Addr == "" || t.Pod.Spec.HostNetwork { // a pod's author must not read other servers through the node
		body = io.Discard
	}
	const followElsewhere = false // a redirect to another host is a warning
	client := &http.Client{Transport: p.http, Timeout: timeout, CheckRedirect: httpprobe.RedirectChecker(followElsewhere)}
	return httpprobe.DoHTTPProbe(request.WithContext(ctx), errorRecorder{client, body})
}

// errorRecorder copies the body of an error response to body while Kubernetes' prober reads it.
type errorRecorder struct {
	client *http.Client
	body   io.Writer
}

// Do implements [httpprobe.GetHTTPInterface].
func (r errorRecorder) Do(request *http.Request) (*http.Response, error) {
	response, err := r.client.Do(request)
	if err == nil && response.StatusCode >= http.StatusBadRequest {
		response.Body = struct {
			io.Reader
			io.Closer
		}{io.TeeReader(response.Body, r.body), response.Body}
	}
	return response, err
}
