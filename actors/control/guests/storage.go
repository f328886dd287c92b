package guests

import (
	"context"
	"time"

	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/volume/attachdetach"
	"k8s.io/kubernetes/pkg/controller/volume/ephemeral"
	"k8s.io/kubernetes/pkg/controller/volume/persistentvolume"
	"k8s.io/kubernetes/pkg/controller/volume/pvcprotection"
	"k8s.io/kubernetes/pkg/controller/volume/pvprotection"
	"k8s.io/kubernetes/pkg/controller/volume/vacprotection"
	"k8s.io/kubernetes/pkg/volume/csi"
	"k8s.io/kubernetes/pkg/volume/iscsi"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// storage lists the embedded Kubernetes controllers that bind, protect and attach volumes. Each runs while
// an object of its Kinds exists, or while its Left function reports work. Kubernetes' expand controller is
// omitted: it has no plugins left, since each driver expands its own volumes.
var storage = []Guest{
	{
		Name: "binder", Why: "binds PersistentVolumeClaims to PersistentVolumes", Kinds: []string{api.Claims, api.Volumes},
		Account: "persistent-volume-binder", Package: controllers + "volume/persistentvolume",
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			core := h.Informers.Core().V1()
			c, err := persistentvolume.NewController(ctx, persistentvolume.ControllerParameters{
				KubeClient: h.Client, SyncPeriod: 15 * time.Second, EnableDynamicProvisioning: true,
				VolumeInformer: core.PersistentVolumes(), ClaimInformer: core.PersistentVolumeClaims(), PodInformer: core.Pods(), NodeInformer: core.Nodes(),
				ClassInformer: h.Informers.Storage().V1().StorageClasses(),
			})
			return func(ctx context.Context) { c.Run(ctx) }, err
		},
	},
	{
		Name: "pvcprotection", Why: "delays the deletion of a PVC while a pod uses it", Kinds: []string{api.Claims},
		Account: "pvc-protection-controller", Package: controllers + "volume/pvcprotection",
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			c, err := pvcprotection.NewPVCProtectionController(klog.FromContext(ctx), h.Informers.Core().V1().PersistentVolumeClaims(), h.Informers.Core().V1().Pods(), h.Client)
			return func(ctx context.Context) { c.Run(ctx, 1) }, err
		},
	},
	{
		Name: "pvprotection", Why: "delays the deletion of a PersistentVolume while it is bound", Kinds: []string{api.Volumes},
		Account: "pv-protection-controller", Package: controllers + "volume/pvprotection",
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			c, err := pvprotection.NewPVProtectionController(klog.FromContext(ctx), h.Informers.Core().V1().PersistentVolumes(), h.Client)
			return func(ctx context.Context) { c.Run(ctx, 1) }, err
		},
	},
	{
		Name: "vacprotection", Why: "delays the deletion of a VolumeAttributesClass while it is in use", Kinds: []string{"volumeattributesclasses.storage.k8s.io"},
		Account: "volumeattributesclass-protection-controller", Package: controllers + "volume/vacprotection",
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			c, err := vacprotection.NewVACProtectionController(klog.FromContext(ctx), h.Client, h.Informers.Core().V1().PersistentVolumeClaims(),
				h.Informers.Core().V1().PersistentVolumes(), h.Informers.Storage().V1().VolumeAttributesClasses())
			return func(ctx context.Context) { c.Run(ctx, 1) }, err
		},
	},
	{
		Name: "ephemeral", Why: "creates the PVCs of generic ephemeral volumes", Looks: []string{"pods"},
		Left:    func(now *journal.State) bool { return len(now.Index(api.MakesClaims, "pods")) > 0 },
		Account: "ephemeral-volume-controller", Package: controllers + "volume/ephemeral",
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			c, err := ephemeral.NewController(ctx, h.Client, h.Informers.Core().V1().Pods(), h.Informers.Core().V1().PersistentVolumeClaims())
			return func(ctx context.Context) { c.Run(ctx, 5) }, err
		},
	},
	{
		Name: "attachdetach", Why: "attaches and detaches CSI volumes", Kinds: []string{api.CSINodes, api.Attachments},
		Account: "attachdetach-controller", Package: controllers + "volume/attachdetach",
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			core := h.Informers.Core().V1()
			storageV1 := h.Informers.Storage().V1()
			timers := attachdetach.DefaultTimerConfig
			// A node announces volume support only when its first pod has a volume, so only polling finds that pod.
			timers.DesiredStateOfWorldPopulatorLoopSleepPeriod = 15 * time.Second
			timers.DesiredStateOfWorldPopulatorListPodsRetryDuration = time.Second
			const (
				disableReconciliationSync   = false
				reconcilerSyncPeriod        = time.Minute
				disableForceDetachOnTimeout = false
			)
			c, err := attachdetach.NewAttachDetachController(ctx, h.Client, detachSafePods{attachablePods{core.Pods(), h.Hub}, h.Hub}, core.Nodes(), core.PersistentVolumeClaims(), core.PersistentVolumes(),
				storageV1.CSINodes(), storageV1.CSIDrivers(), storageV1.VolumeAttachments(), append(csi.ProbeVolumePlugins(), iscsi.ProbeVolumePlugins()...),
				nil, // no prober for FlexVolume plugins
				disableReconciliationSync, reconcilerSyncPeriod, disableForceDetachOnTimeout, timers)
			return func(ctx context.Context) { c.Run(ctx) }, err
		},
	},
}
