package local

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/user"
	clientcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/disk/freezeorder"
	"github.com/troupe-sh/troupe/runtime/disk/service"
	"github.com/troupe-sh/troupe/runtime/volume"
	"github.com/troupe-sh/troupe/runtime/volume/external"
)

var errAlone = errors.New("this is a single-node cluster, which has no other nodes")

// diskService is how others reach this machine's disks.
func (p *process) diskService(ctx context.Context) *service.Server {
	s := service.New(service.Config{
		Node: p.settings.Name, Store: p.disks, Runtime: p.runtime, RunDir: filepath.Join(p.settings.RunDir, "backups"), To: p.toMachine, Log: p.log,
		Program: backupProgram, State: p.state(), Images: p.clusterImages, Disks: p.disksOf,
	})
	s.Recover(ctx)
	return s
}

func (p *process) openDisks() {
	p.disks = disk.Open(disk.Dir(p.settings.DataDir), p.settings.CgroupParent, p.log)
	p.disks.Watchdog = backupProgram
}

func backupProgram() (string, error) { return beside("troupe-backup") }

// toMachine leads all requests to the agent of a node, for the time of one transfer.
func (p *process) toMachine(node string) (*http.Transport, error) {
	if p.cluster == nil {
		return nil, errAlone
	}
	address, err := p.cluster.addressOf(node)
	if err != nil {
		return nil, err
	}
	dial := listener.Transport(p.cluster.store, p.cluster.nodeAt, false).DialTLSContext
	return &http.Transport{MaxIdleConnsPerHost: 16, IdleConnTimeout: time.Minute, DialTLSContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return dial(listener.Want(ctx, node), network, address)
	}}, nil
}

// sender is the node that a request comes from; empty: none of this cluster.
func (c *cluster) sender(r *http.Request) string {
	who, err := c.known(*r.TLS)
	if err != nil {
		return ""
	}
	return who.Node
}

// disksOf calls f with the disks of a node, for the leader.
func (p *process) disksOf(node string, f func(messages.DisksClient) error) error {
	var conn *grpc.ClientConn
	err := errAlone
	switch {
	case node == p.settings.Name:
		conn, err = grpc.NewClient("unix://"+p.settings.Socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	case p.cluster != nil: // a call may be silent for hours
		conn, err = p.cluster.toAgent(node, grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 30 * time.Second}))
	}
	if err != nil {
		return err
	}
	defer conn.Close()
	return f(messages.NewDisksClient(conn))
}

// storage is where this machine's pods get the volumes that outlive them.
func (p *process) storage(ctx context.Context) (*volume.Storage, error) {
	config := p.asMachine(user.SystemPrivilegedGroup) // on a server, as by its certificate
	client, err := clientcorev1.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	server, err := url.Parse(config.Host)
	if err != nil {
		return nil, err
	}
	o := p.settings
	go func() {
		if err := freezeorder.Keep(ctx, disk.Dir(o.DataDir), p.log); err != nil {
			p.log.Warn("a VM snapshot that freezes file systems may hang", "error", err)
		}
	}()
	return &volume.Storage{API: client, Log: p.log, Disks: p.disks, RunDir: filepath.Join(o.RunDir, "claims"), Counts: p.counts, External: external.New(ctx, external.Config{
		Settings: external.Settings{Node: o.Name, Dir: filepath.Clean(o.KubeletDir), RunDir: filepath.Join(o.RunDir, "mounts")}, DataDir: o.DataDir, Log: p.log,
		API: &httputil.ReverseProxy{
			Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(server) }, Transport: config.Transport, FlushInterval: -1,
			ErrorLog: slog.NewLogLogger(p.log.Handler(), slog.LevelDebug),
		},
	})}, nil
}

// counts tells whether a pod is bound to this machine and has not ended.
func (p *process) counts(uid types.UID) bool {
	return slices.ContainsFunc(p.hub().Index(api.OnNode(p.settings.Name), "pods"), func(r *journal.Record) bool {
		o, _ := r.Object()
		pod, ok := o.(*corev1.Pod)
		return ok && pod.UID == uid && !api.Ended(pod.Status.Phase)
	})
}
