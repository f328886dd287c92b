package serving

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/apiserver/kubelet"
	"github.com/troupe-sh/troupe/cluster/listener"
)

const maxKubeletConnections = 512 // at each address

// kubeletPort is the TLS port of the kubelet API.
type kubeletPort struct {
	port      uint16
	addrs     []netip.Addr
	accept    func(net.Conn) bool
	server    *http.Server
	listeners []net.Listener
	published atomic.Int32 // the port while it is open, otherwise 0
}

// KubeletAPI returns the service for the kubelet API, unless that is turned off. addrs returns the
// node's InternalIP, and private is the host's own address behind NAT. published returns the port
// for the Node: 0 while another program has the port, so that no client sends its token there.
func (s *Server) KubeletAPI(ctx context.Context, addrs func() []netip.Addr, private netip.Addr) (_ []lifecycle.Service, published func() int32) {
	opts := s.Settings
	if opts.KubeletPort == 0 || s.Credentials.Store == nil {
		return nil, func() int32 { return 0 }
	}
	internalIP := func() netip.Addr { return cmp.Or(addrs()...) } // the first valid address
	k := &kubeletPort{
		port: uint16(opts.KubeletPort), addrs: []netip.Addr{netip.IPv4Unspecified()}, // the address may change
		accept: func(net.Conn) bool { return true }, server: s.kubeletServer(internalIP),
	}
	// Narrow the default, which accepts any client on all addresses.
	switch hostAddr := cmp.Or(private, internalIP()); {
	case s.Cluster.MeshAddress().IsValid():
		k.addrs = []netip.Addr{s.Cluster.MeshAddress(), s.Cluster.Address(), settings.Loopback}
	case hostAddr.IsLoopback():
		k.addrs = []netip.Addr{hostAddr}
	case s.Cluster != nil || opts.Address.IsValid():
		k.addrs = []netip.Addr{hostAddr, settings.Loopback}
	case len(opts.ExtraSANs()) == 0: // like its API, such a single node is closed to other hosts
		k.accept = func(c net.Conn) bool { return fromHostOrPod(c, opts.Pods) }
	}
	context.AfterFunc(ctx, func() { _ = k.server.Close() })
	_ = k.listen(ctx) // in time for the Node's first status; run reports a failure
	return []lifecycle.Service{{Name: "kubelet-api", Purpose: "serves the kubelet API", Run: k.run}}, k.published.Load
}

func (s *Server) kubeletServer(internalIP func() netip.Addr) *http.Server {
	name, store := s.Settings.Name, s.Credentials.Store
	failures := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "kubelet_server_expiration_renew_errors", Help: "Failures to get a serving certificate for the kubelet API.",
	})
	s.Agent.Metrics.MustRegister(failures)
	certificates := &kubelet.Certificates{Store: store, Address: internalIP, Failed: failures.Inc, Log: s.Agent.Log}
	var review kubelet.Review
	if s.Cluster.IsWorker() {
		delegate := kubelet.NewDelegate(s.Cluster.AnyServer())
		review, certificates.Issue = delegate.Review, delegate.Certificate
	} else {
		review = func(ctx context.Context, q kubelet.Request) (kubelet.Decision, error) {
			return s.API.REST.ReviewKubelet(ctx, name, q), nil
		}
		certificates.Issue = func(context.Context) (*x509.Certificate, error) {
			return store.SignKubelet(name, store.Certificate().PublicKey, internalIP())
		}
	}
	return &http.Server{
		Handler: kubelet.Handler(s.API.REST.KubeletPages(name), review), TLSConfig: certificates.TLSConfig(),
		ReadTimeout: 10 * time.Second, WriteTimeout: time.Minute, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 64 << 10,
		ErrorLog: slog.NewLogLogger(s.Agent.Log.Handler(), slog.LevelDebug),
	}
}

// withKubeletService adds to a server's TLS port what the kubelet APIs of worker nodes delegate.
func (s *Server) withKubeletService(next http.Handler) http.Handler {
	if s.Cluster.IsWorker() {
		return next
	}
	return kubelet.Service{Sender: s.Cluster.Sender, Review: s.API.REST.ReviewKubelet, Store: s.Credentials.Store, Hub: s.Replica.Hub()}.Before(next)
}

// listen opens the port on all of k.addrs or on none.
func (k *kubeletPort) listen(ctx context.Context) error {
	notOpen := k.addrs[len(k.listeners):] // empty after a successful call
	for _, addr := range notOpen {
		l, err := listener.ListenTCP(ctx, netip.AddrPortFrom(addr, k.port), maxKubeletConnections)
		if err != nil {
			k.close()
			return err
		}
		k.listeners = append(k.listeners, l)
	}
	k.published.Store(int32(k.port))
	return nil
}

func (k *kubeletPort) close() {
	k.published.Store(0)
	for _, l := range k.listeners {
		l.Close()
	}
	k.listeners = nil
}

func (k *kubeletPort) run(ctx context.Context) error {
	if err := k.listen(ctx); err != nil {
		return fmt.Errorf("%w, so Prometheus and metrics-server cannot scrape this node: free the port, or choose another with --kubelet-port", err)
	}
	group, ctx := errgroup.WithContext(ctx)
	for _, l := range k.listeners {
		group.Go(func() error { return k.server.ServeTLS(filteredListener{l, k.accept}, "", "") })
	}
	<-ctx.Done()
	k.close()
	return group.Wait()
}

// fromHostOrPod reports whether a connection comes from a process of this host or from a pod.
func fromHostOrPod(c net.Conn, pods netip.Prefix) bool {
	remote := c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
	local := c.LocalAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
	return remote == local || remote.IsLoopback() || pods.Contains(remote)
}

// filteredListener closes the connections that accept rejects.
type filteredListener struct {
	net.Listener
	accept func(net.Conn) bool
}

// Accept implements [net.Listener].
func (l filteredListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil || l.accept(c) {
			return c, err
		}
		c.Close()
	}
}
