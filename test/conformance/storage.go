package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/troupe-sh/troupe/test/lab"
)

// The specs of storage, as storageHead tells of them.
const (
	storageLabels = "!Conformance && !Slow && !Serial && !Disruptive && !Flaky && Feature: isSubsetOf {VolumeSnapshotDataSource, VolumeAttributesClass}"
	storageFocus  = `Driver: csi-hostpath|CSI Mock|PVC? Protection`
	storageSkip   = `Pre-provisioned PV|Inline-volume|\((ext3|ext4|xfs|ntfs)\)|ROX mode|with mount options|fsgroupchangepolicy|` +
		`should not mount / map unused|selinux|[mM]etrics|volume health|Node Volume Health`

	storageHead = `# Kubernetes' own tests of storage

Written by ` + "`make storage CSI=FOLDER`" + `: the end-to-end specs of Kubernetes 1.36 for the CSI hostpath driver with its sidecars,
for its mock driver, and for the protection of claims, on a machine that is no server. Left out are those that are slow,
serial or disruptive, that the driver says it cannot do, and that need SELinux, kubelet's metrics or a shell on the machine.
The folder has the programs that ` + "`test/images/csi.go`" + ` lists, which this repository does not build.

`
)

// driverImages are named as the programs that CSI's folder has.
var driverImages = []string{
	"hostpathplugin", "csi-attacher", "csi-node-driver-registrar", "csi-provisioner", "csi-resizer", "csi-snapshotter", "livenessprobe", "snapshot-controller",
}

// Specs wait for a volume to go with its claim.
const forgetfulClass = `apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: troupe.sh/local
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
parameters: {keepDeleted: "0", thin: "true"}
`

// driverData is where the driver's manifest keeps its volumes.
const driverData = "/var/lib/csi-hostpath-data"

// prepareStorage has all pods run on the second machine: the specs know one kubelet
// directory, and the lab's machines share their files.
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
