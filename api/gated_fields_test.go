package api

import "testing"

// A node runs whatever pod the API accepts. When one of these fields is implemented, an older
// node would ignore it or fail to start the pod, so the field needs a feature gate.
func TestNewlyImplementedPodFieldsNeedAFeatureGate(t *testing.T) {
	for _, field := range []string{
		"Pod.evictionResponders",
		"Pod.containers[].volumeMounts[].bindMountOptions",
		"Pod.volumes[].projected.defaultUser",
		"Pod.os",
		"Pod.schedulingGroup",
		"Pod.securityContext.supplementalGroupsPolicy",
		"Pod.securityContext.windowsOptions",
		"Pod.containers[].env[].valueFrom.fileKeyRef",
		"Pod.containers[].securityContext.windowsOptions",
		"Pod.containers[].volumeMounts[].recursiveReadOnly",
		"Pod.volumes[].awsElasticBlockStore",
		"Pod.volumes[].azureDisk",
		"Pod.volumes[].azureFile",
		"Pod.volumes[].cephfs",
		"Pod.volumes[].cinder",
		"Pod.volumes[].fc",
		"Pod.volumes[].flexVolume",
		"Pod.volumes[].flocker",
		"Pod.volumes[].gcePersistentDisk",
		"Pod.volumes[].gitRepo",
		"Pod.volumes[].glusterfs",
		"Pod.volumes[].photonPersistentDisk",
		"Pod.volumes[].portworxVolume",
		"Pod.volumes[].quobyte",
		"Pod.volumes[].rbd",
		"Pod.volumes[].scaleIO",
		"Pod.volumes[].storageos",
		"Pod.volumes[].vsphereVolume",
	} {
		if r, ok := rules[field]; !ok || r.verdict == acts {
			t.Errorf("%s is now implemented: gate it in apiserver/features.go (see docs/internals/extending.md), then remove it from this list", field)
		}
	}
}
