// Package mounter runs the kubelet's volume manager, with its plugins for CSI, NFS,
// iSCSI, hostPath and local volumes, its DRA manager, and the registration of CSI and DRA drivers.
//
// It runs as a separate process, and only on nodes that need it (see package external),
// for three reasons: it polls, it exits the process when the API rejects it, and its
// CSI plugin has global variables that the leader's attach controller would overwrite.
package mounter

import (
	"context"
	"io"
	"net"
	"net/rpc"
	"net/rpc/jsonrpc"
	"path/filepath"
	"slices"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
	"k8s.io/kubernetes/pkg/kubelet/config"
	"k8s.io/kubernetes/pkg/kubelet/pluginmanager"
	"k8s.io/kubernetes/pkg/kubelet/token"
	"k8s.io/kubernetes/pkg/kubelet/volumemanager"
	"k8s.io/kubernetes/pkg/volume"
	"k8s.io/kubernetes/pkg/volume/csi"
	"k8s.io/kubernetes/pkg/volume/hostpath"
	"k8s.io/kubernetes/pkg/volume/iscsi"
	"k8s.io/kubernetes/pkg/volume/local"
	"k8s.io/kubernetes/pkg/volume/nfs"
	"k8s.io/kubernetes/pkg/volume/util/volumepathhandler"
	"k8s.io/mount-utils"

	"github.com/troupe-sh/troupe/runtime/volume/external"
)

// Serve handles the agent's calls on conn until the agent disconnects.
func Serve(ctx context.Context, s external.Settings, conn io.ReadWriteCloser) error {
	client, err := kubernetes.NewForConfig(&rest.Config{Host: "http://troupe", QPS: 50, Burst: 100, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", s.API())
	}})
	if err != nil {
		return err
	}
	// The pods that need volumes are loaded from files first, because a restarted volume manager unmounts every
	// volume that no pod needs.
	pods, err := openPods(s)
	if err != nil {
		return err
	}
	h := &host{
		Settings: s, client: client, informers: informers.NewSharedInformerFactory(client, 0), tokens: token.NewManager(client),
		mounter: mount.New(""), events: events{pods}, registered: make(chan struct{}),
	}
	plugins := &volume.VolumePluginMgr{}
	if err := plugins.InitPlugins(slices.Concat(
		csi.ProbeVolumePlugins(), nfs.ProbeVolumePlugins(volume.VolumeConfig{}), iscsi.ProbeVolumePlugins(),
		hostpath.ProbeVolumePlugins(volume.VolumeConfig{}), local.ProbeVolumePlugins(),
	), nil, h); err != nil {
		return err
	}
	allowed, stopLookups := context.WithCancel(ctx)
	defer stopLookups()
	unstaging := newUnstaging(plugins, pods)
	const controllerAttachDetachEnabled = true
	const noHealthProbes = 0 // they need the alpha feature CSIVolumeHealth, as does the updater of their status
	manager := volumemanager.NewVolumeManager(controllerAttachDetachEnabled, types.NodeName(s.Node), pods, pods, lookups{client, allowed, unstaging.found}, plugins,
		h.mounter, h.GetHostUtil(), h.GetPodsDir(), h.events, volumepathhandler.NewBlockVolumePathHandler(), nil, noHealthProbes)
	unstaging.manager = manager
	drivers := pluginmanager.NewPluginManager(filepath.Join(s.Dir, external.RegistryDir), h.events)
	drivers.AddHandler(registration.CSIPlugin, csi.PluginHandler)

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	sourcesReady := config.NewSourcesReady(func(sets.Set[string]) bool { return true })
	m := &mounter{ctx: ctx, host: h, pods: pods, manager: manager, unstaging: unstaging, stopLookups: stopLookups}
	m.devices = &devices{ctx: ctx, host: h, drivers: sets.New[string]()}
	drivers.AddHandler(registration.DRAPlugin, m.devices)
	go manager.Run(ctx, sourcesReady)
	go func() {
		<-h.registered // drivers register in the CSINode, so it must exist
		drivers.Run(ctx, sourcesReady, ctx.Done())
	}()
	go m.reportVolumesInUse()
	go m.refresh()
	server := rpc.NewServer()
	if err := server.RegisterName(external.Service, m); err != nil {
		return err
	}
	go server.ServeCodec(jsonrpc.NewServerCodec(agentConn{conn, cancel}))
	<-ctx.Done()
	return nil
}

// agentConn calls cancel as soon as the agent disconnects, because the next agent starts its own mounter.
type agentConn struct {
	io.ReadWriteCloser
	cancel func()
}

// Read implements [io.Reader].
func (e agentConn) Read(b []byte) (int, error) {
	n, err := e.ReadWriteCloser.Read(b)
	if err != nil {
		e.cancel()
	}
	return n, err
}
