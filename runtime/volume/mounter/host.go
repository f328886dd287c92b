package mounter

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	clientrecord "k8s.io/client-go/tools/record"
	"k8s.io/kubernetes/pkg/kubelet/token"
	"k8s.io/kubernetes/pkg/volume"
	"k8s.io/kubernetes/pkg/volume/util/hostutil"
	"k8s.io/kubernetes/pkg/volume/util/subpath"
	"k8s.io/mount-utils"

	"github.com/troupe-sh/troupe/runtime/volume/external"
)

// host takes kubelet's role for the volume plugins.
type host struct {
	// Both interfaces are nil. Only the secret, configMap and emptyDir plugins, which are not loaded, would call the
	// missing methods.
	volume.VolumeHost
	volume.KubeletVolumeHost

	external.Settings
	client     kubernetes.Interface
	informers  informers.SharedInformerFactory
	tokens     *token.Manager
	mounter    mount.Interface
	events     events
	registered chan struct{} // closed once the CSINode exists

	mu         sync.Mutex
	cachedNode *corev1.Node
	cachedAt   time.Time
}

func (h *host) podDir(uid types.UID) string { return filepath.Join(h.GetPodsDir(), string(uid)) }

// node returns the local Node, cached for a second: the manager polls it ten times a second while a volume
// attaches.
func (h *host) node() (*corev1.Node, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.cachedAt) < time.Second {
		return h.cachedNode, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	n, err := h.client.CoreV1().Nodes().Get(ctx, h.Node, metav1.GetOptions{})
	if err != nil {
		return &corev1.Node{}, err
	}
	h.cachedNode, h.cachedAt = n, time.Now()
	return n, nil
}

// GetPodsDir implements [volume.VolumeHost].
func (h *host) GetPodsDir() string { return filepath.Join(h.Dir, external.PodsDir) }

// GetPluginDir implements [volume.VolumeHost].
func (h *host) GetPluginDir(plugin string) string {
	return filepath.Join(h.Dir, external.PluginsDir, plugin)
}

// GetVolumeDevicePluginDir implements [volume.VolumeHost].
func (h *host) GetVolumeDevicePluginDir(plugin string) string {
	return filepath.Join(h.GetPluginDir(plugin), "volumeDevices")
}

// GetPodVolumeDir implements [volume.VolumeHost].
func (h *host) GetPodVolumeDir(uid types.UID, plugin, name string) string {
	return filepath.Join(h.podDir(uid), "volumes", plugin, name)
}

// GetPodVolumeDeviceDir implements [volume.VolumeHost].
func (h *host) GetPodVolumeDeviceDir(uid types.UID, plugin string) string {
	return filepath.Join(h.podDir(uid), "volumeDevices", plugin)
}

// GetPodPluginDir implements [volume.VolumeHost].
func (h *host) GetPodPluginDir(uid types.UID, plugin string) string {
	return filepath.Join(h.podDir(uid), external.PluginsDir, plugin)
}

// GetKubeClient implements [volume.VolumeHost].
func (h *host) GetKubeClient() kubernetes.Interface { return h.client }

// GetMounter implements [volume.VolumeHost].
func (h *host) GetMounter() mount.Interface { return h.mounter }

// GetNodeName implements [volume.VolumeHost].
func (h *host) GetNodeName() types.NodeName { return types.NodeName(h.Node) }

// GetEventRecorder implements [volume.VolumeHost].
func (h *host) GetEventRecorder() clientrecord.EventRecorder { return h.events }

// GetSubpather implements [volume.VolumeHost].
func (h *host) GetSubpather() subpath.Interface { return subpath.New(h.mounter) }

// GetServiceAccountTokenFunc implements [volume.VolumeHost].
func (h *host) GetServiceAccountTokenFunc() func(namespace, name string, r *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
	return h.tokens.GetServiceAccountToken
}

// DeleteServiceAccountTokenFunc implements [volume.VolumeHost].
func (h *host) DeleteServiceAccountTokenFunc() func(types.UID) {
	return h.tokens.DeleteServiceAccountToken
}

// GetNodeLabels implements [volume.VolumeHost].
func (h *host) GetNodeLabels() (map[string]string, error) {
	n, err := h.node()
	return n.Labels, err
}

// GetAttachedVolumesFromNodeStatus implements [volume.VolumeHost].
func (h *host) GetAttachedVolumesFromNodeStatus() (map[corev1.UniqueVolumeName]string, error) {
	n, err := h.node()
	all := map[corev1.UniqueVolumeName]string{}
	for _, v := range n.Status.VolumesAttached {
		all[v.Name] = v.DevicePath
	}
	return all, err
}

// GetHostUtil implements [volume.KubeletVolumeHost].
func (h *host) GetHostUtil() hostutil.HostUtils { return hostutil.NewHostUtil() }

// GetInformerFactory implements [volume.KubeletVolumeHost].
func (h *host) GetInformerFactory() informers.SharedInformerFactory { return h.informers }

// CSIDriverLister implements [volume.KubeletVolumeHost].
func (h *host) CSIDriverLister() storagelisters.CSIDriverLister {
	return h.informers.Storage().V1().CSIDrivers().Lister()
}

// CSIDriversSynced implements [volume.KubeletVolumeHost].
func (h *host) CSIDriversSynced() cache.InformerSynced {
	return h.informers.Storage().V1().CSIDrivers().Informer().HasSynced
}

// WaitForCacheSync implements [volume.KubeletVolumeHost].
func (h *host) WaitForCacheSync() error {
	cache.WaitForCacheSync(wait.NeverStop, h.CSIDriversSynced())
	return nil
}

// SetKubeletError implements [volume.KubeletVolumeHost].
func (h *host) SetKubeletError(err error) {
	if err == nil { // the CSI plugin clears its error once, when it has initialized the CSINode
		close(h.registered)
	}
}
