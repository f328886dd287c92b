package nodemetrics

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Volumes sets up and tears down the volumes of pods. runtime/volume implements it.
type Volumes interface {
	Setup(ctx context.Context, p *corev1.Pod, s api.Sources) (pod.VolumePaths, error)
	Mounts(ctx context.Context, p *corev1.Pod, c *corev1.Container, in pod.Setting) ([]container.Mount, error)
	Teardown(ctx context.Context, uid types.UID) error
	Pods(ctx context.Context) ([]types.UID, error)
	Again(uid types.UID) (time.Duration, bool) // the time until Setup must renew the pod's tokens, if it has any
}

// Volumes returns v with Setup and Teardown measured.
func (m *Metrics) Volumes(v Volumes) Volumes { return measuredVolumes{v, m} }

type measuredVolumes struct {
	Volumes
	metrics *Metrics
}

func (v measuredVolumes) observe(operation string, start time.Time, err *error) {
	if errors.Is(*err, context.Canceled) {
		return
	}
	status := "success"
	failures := v.metrics.storageErrors.WithLabelValues(operation) // creates the series, at 0, on success too
	if *err != nil {
		status = "fail-unknown" // kubelet's value
		failures.Inc()
	}
	v.metrics.storageSeconds.WithLabelValues(operation, status).Observe(time.Since(start).Seconds())
}

// Setup implements [Volumes].
func (v measuredVolumes) Setup(ctx context.Context, p *corev1.Pod, s api.Sources) (_ pod.VolumePaths, err error) {
	defer v.observe("volume_mount", time.Now(), &err)
	paths, err := v.Volumes.Setup(ctx, p, s)
	if err == nil {
		v.metrics.pods.mounted.Store(p.UID, len(p.Spec.Volumes))
	}
	return paths, err
}

// Teardown implements [Volumes].
func (v measuredVolumes) Teardown(ctx context.Context, uid types.UID) (err error) {
	defer v.observe("volume_unmount", time.Now(), &err)
	if err = v.Volumes.Teardown(ctx, uid); err == nil {
		v.metrics.pods.mounted.Delete(uid)
	}
	return err
}
