package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/troupe-sh/troupe/test/lab"
)

// The storage tests, which storageHead describes.
const (
	storageLabels = "!Conformance && !Slow && !Serial && !Disruptive && !Flaky && Feature: isSubsetOf {VolumeSnapshotDataSource, VolumeAttributesClass}"
	storageFocus  = `Driver: csi-hostpath|CSI Mock|PVC? Protection|Volume metrics .* PVC ref`
	storageSkip   = `Pre-provisioned PV|Inline-volume|\((ext3|ext4|xfs|ntfs)\)|ROX mode|with mount options|fsgroupchangepolicy|` +
		`should not mount / map unused|selinux|CSI.*[mM]etrics|volume health|Node Volume Health`

	storageHead = `# Kubernetes storage (CSI) test results

` + "`make storage CSI=DIRECTORY`" + ` runs these tests on a worker node and writes this page. They are the end-to-end tests of
Kubernetes 1.37 for the CSI hostpath driver with its sidecars, for the CSI mock driver, for PV and PVC protection, and for volume statistics.
The directory must contain the programs that ` + "`test/lab/images/csi.go`" + ` lists. This repository does not build them.

The run omits tests that are slow, serial or disruptive, and tests of features that the driver does not support. It also
omits tests that need SELinux, other metrics or a shell on the node. A test that skips itself is counted as failing.

`
)

// driverImages have the same names as the programs in the directory of "make storage CSI=DIRECTORY".
var driverImages = []string{
	"hostpathplugin", "csi-attacher", "csi-node-driver-registrar", "csi-provisioner", "csi-resizer", "csi-snapshotter", "livenessprobe", "snapshot-controller",
}

// noRetentionClass deletes a volume together with its PVC, as the specs expect.
const noRetentionClass = `apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: troupe.sh/local
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
parameters: {keepDeleted: "0", thin: "true"}
`

// driverData is where the driver's manifest keeps its volumes.
const driverData = "/var/lib/csi-hostpath-data"

// prepareStorage makes all pods run on the second node, because the specs support only one kubelet directory and
// the lab's nodes share a file system.
func prepareStorage(t lab.TB, c *lab.Cluster) {
	if _, err := os.Stat(driverData); os.IsNotExist(err) {
		t.Cleanup(func() { _ = os.RemoveAll(driverData) })
	}
	source, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "k8s.io/kubernetes").Output()
	if err != nil {
		t.Fatalf("find Kubernetes' manifests: %v", err)
	}
	c.Hosts[1].LoadImages(driverImages...)
	c.Hosts[0].Troupe("cordon", c.Hosts[0].Name)
	c.Hosts[0].Troupe("apply", "-R", "-f", filepath.Join(strings.TrimSpace(string(source)), "cluster/addons/volumesnapshots"))
}
