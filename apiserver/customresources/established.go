package customresources

import (
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
)

// pause is what Kubernetes' server waits before it creates an object whose definition was
// established less than that ago: the cluster's other servers may not know it yet.
const pause = 2 * time.Second

// noPause spares a machine that is alone the wait: in this server's own copy of a
// definition it was established that much earlier.
func (c *Config) noPause(o any) (any, error) {
	d, ok := o.(*apiextensionsv1.CustomResourceDefinition)
	if !ok || c.Hub.Snapshot().Count("nodes") > 1 {
		return o, nil
	}
	for i, is := range d.Status.Conditions {
		if is.Type == apiextensionsv1.Established && is.Status == apiextensionsv1.ConditionTrue && time.Since(is.LastTransitionTime.Time) < pause {
			d.Status.Conditions[i].LastTransitionTime.Time = is.LastTransitionTime.Add(-pause)
		}
	}
	return d, nil
}
