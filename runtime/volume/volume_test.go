//go:build integration

package volume

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// newVolumes returns Volumes in a temporary directory, and unmounts everything there when the test ends.
func newVolumes(t *testing.T) (*Volumes, string) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Fatal("volumes are mounted and owned: this test needs root")
	}
	dir := t.TempDir()
	t.Cleanup(func() {
		if err := unmountAndRemove(filepath.Join(dir, "pods")); err != nil {
			t.Error(err)
		}
	})
	return New(dir, pod.Machine{Name: "n1", Addrs: func() []netip.Addr { return []netip.Addr{netip.MustParseAddr("192.0.2.1")} }}, nil), dir
}

// containerMounts sets up p's volumes, and returns the mounts for a start of each container.
func containerMounts(t *testing.T, v *Volumes, p *corev1.Pod, s api.Sources) (map[string][]container.Mount, error) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	paths, err := v.Setup(ctx, p, s)
	if err != nil {
		return nil, err
	}
	addr, _ := netip.ParseAddr(p.Status.PodIP)
	all := map[string][]container.Mount{}
	for _, c := range pod.Parts(p) {
		if all[c.Name], err = v.Mounts(ctx, p, c.Container, pod.Setting{Machine: v.machine, Addr: addr, Sources: s, Volumes: paths}); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// newPod returns a pod with one container, which mounts all volumes unless mounts are given.
func newPod(vols []corev1.Volume, mounts ...corev1.VolumeMount) *corev1.Pod {
	if len(mounts) == 0 {
		for _, vol := range vols {
			mounts = append(mounts, corev1.VolumeMount{Name: vol.Name, MountPath: "/" + vol.Name})
		}
	}
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "p", UID: "u1"},
		Spec: corev1.PodSpec{
			Volumes:    vols,
			Containers: []corev1.Container{{Name: "c", VolumeMounts: mounts}},
		},
	}
}

func emptyDirVolume(name string, e corev1.EmptyDirVolumeSource) corev1.Volume {
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{EmptyDir: &e}}
}

func hostPathVolume(name, path string, kind corev1.HostPathType) corev1.Volume {
	h := corev1.HostPathVolumeSource{Path: path}
	if kind != corev1.HostPathUnset {
		h.Type = &kind
	}
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{HostPath: &h}}
}

// setup sets up p's volumes, and returns the mounts of its container.
func setup(t *testing.T, v *Volumes, p *corev1.Pod) []container.Mount {
	t.Helper()
	m, err := containerMounts(t, v, p, api.Sources{})
	if err != nil {
		t.Fatal(err)
	}
	return m["c"]
}

func mode(t *testing.T, path string) (os.FileMode, unix.Stat_t) {
	t.Helper()
	st, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	var raw unix.Stat_t
	if err := unix.Stat(path, &raw); err != nil {
		t.Fatal(err)
	}
	return st.Mode(), raw
}

func TestEmptyDir(t *testing.T) {
	v, dir := newVolumes(t)
	limit := resource.MustParse("1Mi")
	p := newPod([]corev1.Volume{
		emptyDirVolume("disk", corev1.EmptyDirVolumeSource{}),
		emptyDirVolume("memory", corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory, SizeLimit: &limit}),
	}, corev1.VolumeMount{Name: "disk", MountPath: "/disk"}, corev1.VolumeMount{Name: "memory", MountPath: "memory", ReadOnly: true})
	group := int64(4711)
	p.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: &group}
	p.Spec.InitContainers = []corev1.Container{{Name: "i", VolumeMounts: p.Spec.Containers[0].VolumeMounts[:1]}}
	mounts, err := containerMounts(t, v, p, api.Sources{})
	if err != nil {
		t.Fatal(err)
	}
	disk, memory := filepath.Join(dir, "pods/u1/volumes/kubernetes.io~empty-dir/disk"), filepath.Join(dir, "pods/u1/volumes/kubernetes.io~empty-dir/memory")
	want := map[string][]container.Mount{
		"c": {{HostPath: disk, ContainerPath: "/disk"}, {HostPath: memory, ContainerPath: "/memory", ReadOnly: true}},
		"i": {{HostPath: disk, ContainerPath: "/disk"}},
	}
	if fmt.Sprint(mounts) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", mounts, want)
	}
	for path, sticky := range map[string]os.FileMode{disk: 0, memory: os.ModeSticky} { // as in Kubernetes
		if m, st := mode(t, path); m != os.ModeDir|os.ModeSetgid|sticky|0o777 || st.Gid != 4711 {
			t.Errorf("%s: %v of group %d", path, m, st.Gid)
		}
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(memory, &fs); err != nil || fs.Type != unix.TMPFS_MAGIC || fs.Blocks*uint64(fs.Bsize) != 1<<20 {
		t.Errorf("memory: %+v, %v; want a tmpfs of 1 MiB", fs, err)
	}

	// Another Setup keeps the permissions and data that containers have changed.
	if err := os.Chmod(disk, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{disk, memory} {
		if err := os.WriteFile(filepath.Join(path, "data"), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	setup(t, v, p)
	if m, _ := mode(t, disk); m.Perm() != 0o700 {
		t.Errorf("the permissions were reset to %v", m)
	}
	for _, path := range []string{disk, memory} {
		if _, err := os.Stat(filepath.Join(path, "data")); err != nil {
			t.Error(err)
		}
	}

	// After a reboot, the new tmpfs gets its permissions again.
	if err := unix.Unmount(memory, 0); err != nil {
		t.Fatal(err)
	}
	setup(t, v, p)
	if m, _ := mode(t, memory); m != os.ModeDir|os.ModeSetgid|os.ModeSticky|0o777 {
		t.Errorf("after a reboot: %v", m)
	}

	if uids, err := v.Pods(t.Context()); err != nil || fmt.Sprint(uids) != "[u1]" {
		t.Errorf("Pods: %v, %v", uids, err)
	}
	f, err := os.Open(filepath.Join(memory)) // busy
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for range 2 {
		if err := v.Teardown(t.Context(), "u1"); err != nil {
			t.Fatal(err)
		}
	}
	if left, _ := os.ReadDir(filepath.Join(dir, "pods")); len(left) > 0 {
		t.Errorf("left: %v; want no files", left)
	}
	if uids, err := v.Pods(t.Context()); err != nil || len(uids) > 0 {
		t.Errorf("Pods: %v, %v", uids, err)
	}
}

func TestTeardownKeepsUnrelatedFiles(t *testing.T) {
	v, dir := newVolumes(t)
	setup(t, v, newPod([]corev1.Volume{emptyDirVolume("d", corev1.EmptyDirVolumeSource{})}))
	hosts := filepath.Join(dir, "pods/u1/etc-hosts")
	if err := os.WriteFile(hosts, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := v.Teardown(t.Context(), "u1"); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(hosts); err != nil {
		t.Error(err)
	}
	if uids, err := v.Pods(t.Context()); err != nil || len(uids) > 0 {
		t.Errorf("Pods: %v, %v", uids, err)
	}
	for _, bad := range []string{"", ".", "..", "../x"} {
		if err := v.Teardown(t.Context(), types.UID(bad)); err == nil {
			t.Errorf("Teardown accepted the invalid UID %q", bad)
		}
	}
}

// As in kubelet, the size is the smallest of the node's allocatable memory, the pod's limit and sizeLimit. The steps
// accumulate.
func TestTmpfsSize(t *testing.T) {
	memory := func(size string) corev1.ResourceRequirements {
		return corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(size)}}
	}
	p, e := newPod(nil), &corev1.EmptyDirVolumeSource{}
	check := func(what, want string) {
		t.Helper()
		if got := tmpfsOptions(p, e, pod.Machine{Allocatable: memory("9k").Limits}); got != want {
			t.Errorf("%s: got %s, want %s", what, got, want)
		}
	}
	check("no limit", "size=9000")
	p.Spec.Containers[0].Resources = memory("1k")
	check("a container's limit", "size=1000")
	p.Spec.InitContainers = []corev1.Container{{Resources: memory("3k")}}
	check("a larger init container", "size=3000")
	p.Spec.Containers = append(p.Spec.Containers, corev1.Container{})
	check("an unlimited container", "size=9000")
	p.Spec.Resources = new(memory("5k"))
	check("a pod-level limit", "size=5000")
	e.SizeLimit = new(resource.MustParse("2k"))
	check("sizeLimit", "size=2000")
}

func TestHostPath(t *testing.T) {
	v, dir := newVolumes(t)
	inDir := func(name string) string { return filepath.Join(dir, name) }
	if err := errors.Join(os.Mkdir(inDir("dir"), 0o755), os.WriteFile(inDir("file"), nil, 0o600), unix.Mknod(inDir("block"), unix.S_IFBLK, 0)); err != nil {
		t.Fatal(err)
	}
	short, err := os.MkdirTemp("", "s") // a socket's path must be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(short)
	socket := filepath.Join(short, "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	const missing = ": it is missing on the node, so restore it or mount its disk, or create it to start without its data"
	for _, c := range []struct {
		path string
		kind corev1.HostPathType
		want string
	}{
		{inDir("dir"), corev1.HostPathDirectory, ""},
		{inDir("file"), corev1.HostPathDirectory, "is not a directory"},
		{inDir("none"), corev1.HostPathDirectory, "is not a directory" + missing},
		{inDir("made/by/type"), corev1.HostPathDirectoryOrCreate, ""},
		{inDir("file"), corev1.HostPathDirectoryOrCreate, "is not a directory"},
		{inDir("made/by/none"), corev1.HostPathUnset, ""},
		{inDir("file"), corev1.HostPathFile, ""},
		{inDir("none"), corev1.HostPathFile, "is not a file" + missing},
		{inDir("dir"), corev1.HostPathFile, "is not a file"},
		{inDir("newfile"), corev1.HostPathFileOrCreate, ""},
		{inDir("no/dir/file"), corev1.HostPathFileOrCreate, "no such file or directory: FileOrCreate does not create the parent directory"},
		{inDir("dir"), corev1.HostPathFileOrCreate, "is not a file"},
		{socket, corev1.HostPathSocket, ""},
		{inDir("file"), corev1.HostPathSocket, "is not a socket file"},
		{"/dev/null", corev1.HostPathCharDev, ""},
		{inDir("block"), corev1.HostPathCharDev, "is not a character device"},
		{inDir("block"), corev1.HostPathBlockDev, ""},
		{"/dev/null", corev1.HostPathBlockDev, "is not a block device"},
		{inDir("file"), "Other", "Other is an invalid volume type"},
	} {
		_, err := containerMounts(t, v, newPod([]corev1.Volume{hostPathVolume("h", c.path, c.kind)}), api.Sources{})
		if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.HasSuffix(err.Error(), c.want)) {
			t.Errorf("%s as %q: %v, want %q", c.path, c.kind, err, c.want)
		}
	}
	if m, _ := mode(t, inDir("made/by/type")); m != os.ModeDir|0o755 {
		t.Errorf("the created directory has mode %v, want 0755", m)
	}
	if m, _ := mode(t, inDir("newfile")); m != 0o644 {
		t.Errorf("the created file has mode %v, want 0644", m)
	}
	if uids, err := v.Pods(t.Context()); err != nil || len(uids) > 0 {
		t.Errorf("a hostPath leaves nothing here: %v, %v", uids, err)
	}
}

func TestInvalidVolumesAndMountsAreRejected(t *testing.T) {
	v, _ := newVolumes(t)
	bad, enabled := corev1.MountPropagationMode("Some"), corev1.RecursiveReadOnlyEnabled
	disk := []corev1.Volume{emptyDirVolume("d", corev1.EmptyDirVolumeSource{})}
	for want, p := range map[string]*corev1.Pod{
		"this volume type is not supported: use a persistentVolumeClaim": newPod([]corev1.Volume{{Name: "s", VolumeSource: corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{}}}}),
		"no volume source is specified":                                  newPod([]corev1.Volume{{Name: "s"}}),
		`medium "Tape" is not supported`:                                 newPod([]corev1.Volume{emptyDirVolume("h", corev1.EmptyDirVolumeSource{Medium: "Tape"})}),
		`mount /x of container "c": the pod has`:                         newPod(nil, corev1.VolumeMount{Name: "d", MountPath: "/x"}),
		`invalid mountPropagation "Some"`:                                newPod(disk, corev1.VolumeMount{Name: "d", MountPath: "/x", MountPropagation: &bad}),
		"recursiveReadOnly: Enabled is not supported":                    newPod(disk, corev1.VolumeMount{Name: "d", MountPath: "/x", RecursiveReadOnly: &enabled}),
		`must not contain ".."`:                                          newPod(disk, corev1.VolumeMount{Name: "d", MountPath: "/x", SubPath: "a/../b"}),
		"must not be an absolute path":                                   newPod(disk, corev1.VolumeMount{Name: "d", MountPath: "/x", SubPath: "/a"}),
		"no value for NONE":                                              newPod(disk, corev1.VolumeMount{Name: "d", MountPath: "/x", SubPathExpr: "$(NONE)"}),
	} {
		if _, err := containerMounts(t, v, p, api.Sources{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestPodsIgnoresStrayFiles(t *testing.T) {
	v, dir := newVolumes(t)
	setup(t, v, newPod([]corev1.Volume{emptyDirVolume("d", corev1.EmptyDirVolumeSource{})}))
	if err := os.WriteFile(filepath.Join(dir, "pods", "stray"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if uids, err := v.Pods(t.Context()); err != nil || fmt.Sprint(uids) != "[u1]" {
		t.Errorf("Pods: %v, %v", uids, err)
	}
}

func TestSubPathExprWithDownwardAPI(t *testing.T) {
	v, dir := newVolumes(t)
	p := newPod([]corev1.Volume{hostPathVolume("h", dir, "")}, corev1.VolumeMount{Name: "h", MountPath: "/x", SubPathExpr: "$(TIER)/$(HOST)/$(IP)"})
	p.Labels = map[string]string{"tier": "front"}
	for name, field := range map[string]string{"TIER": "metadata.labels['tier']", "HOST": "status.hostIP", "IP": "status.podIP"} {
		p.Spec.Containers[0].Env = append(p.Spec.Containers[0].Env, corev1.EnvVar{
			Name: name, ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{APIVersion: "v1", FieldPath: field}},
		})
	}
	if _, err := containerMounts(t, v, p, api.Sources{}); err == nil || !strings.Contains(err.Error(), "no value for IP") || !strings.Contains(err.Error(), "no IP address yet") {
		t.Errorf("before it has an address: %v", err)
	}
	p.Status.PodIP = "10.0.0.7"
	setup(t, v, p)
	if _, err := os.Stat(filepath.Join(dir, "front/192.0.2.1/10.0.0.7")); err != nil {
		t.Error(err)
	}
}

func TestPropagation(t *testing.T) {
	v, _ := newVolumes(t)
	from, both := corev1.MountPropagationHostToContainer, corev1.MountPropagationBidirectional
	got := setup(t, v, newPod([]corev1.Volume{emptyDirVolume("d", corev1.EmptyDirVolumeSource{})},
		corev1.VolumeMount{Name: "d", MountPath: "/a", MountPropagation: &from}, corev1.VolumeMount{Name: "d", MountPath: "/b", MountPropagation: &both}))
	if got[0].Propagation != "rslave" || got[1].Propagation != "rshared" {
		t.Errorf("got %v; want rslave and rshared", got)
	}
}

func TestSubPath(t *testing.T) {
	v, dir := newVolumes(t)
	real := filepath.Join(dir, "real")
	if err := errors.Join(os.Mkdir(real, 0o755), os.Chmod(real, os.ModeSetgid|0o775), os.WriteFile(filepath.Join(real, "conf"), []byte("x"), 0o600), os.Symlink("sub", filepath.Join(real, "link"))); err != nil {
		t.Fatal(err)
	}
	p := newPod([]corev1.Volume{hostPathVolume("h", real, "")},
		corev1.VolumeMount{Name: "h", MountPath: "/new", SubPath: "sub/dir"},
		corev1.VolumeMount{Name: "h", MountPath: "/conf", SubPath: "conf"},
		corev1.VolumeMount{Name: "h", MountPath: "/link", SubPath: "link/dir"},
		corev1.VolumeMount{Name: "h", MountPath: "/expr", SubPathExpr: "$(POD)-$(N)"},
		corev1.VolumeMount{Name: "h", MountPath: "/all", SubPath: "./"},
	)
	p.Spec.Containers[0].Env = []corev1.EnvVar{
		{Name: "POD", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{APIVersion: "v1", FieldPath: "metadata.name"}}},
		{Name: "ONE", Value: "1"},
		{Name: "N", Value: "$(ONE)2"},
	}
	got := setup(t, v, p)
	if err := os.WriteFile(filepath.Join(got[0].HostPath, "a"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{filepath.Join(real, "sub/dir/a"), filepath.Join(got[2].HostPath, "a"), filepath.Join(real, "p-12")} {
		if _, err := os.Stat(path); err != nil {
			t.Error(err)
		}
	}
	if b, err := os.ReadFile(got[1].HostPath); err != nil || string(b) != "x" {
		t.Errorf("file: %q, %v", b, err)
	}
	if got[4].HostPath != real {
		t.Errorf("./ is %s", got[4].HostPath)
	}
	if m, _ := mode(t, filepath.Join(real, "sub/dir")); m != os.ModeDir|os.ModeSetgid|0o775 {
		t.Errorf("the subPath was created with mode %v, want that of the volume", m)
	}
	before, err := mountinfo.GetMounts(mountinfo.PrefixFilter(filepath.Join(dir, "pods")))
	if err != nil {
		t.Fatal(err)
	}
	setup(t, v, p)
	after, err := mountinfo.GetMounts(mountinfo.PrefixFilter(filepath.Join(dir, "pods")))
	// Each subPath has a bind mount, except "./", which is the volume itself.
	if err != nil || len(after) != len(before) || len(after) != 4 {
		t.Errorf("mounts %d then %d, %v; want 4 both times", len(before), len(after), err)
	}
	// Replacing the file makes the next start bind it again.
	if err := errors.Join(os.Rename(filepath.Join(real, "conf"), filepath.Join(real, "old")), os.WriteFile(filepath.Join(real, "conf"), []byte("new"), 0o600)); err != nil {
		t.Fatal(err)
	}
	got = setup(t, v, p)
	if b, err := os.ReadFile(got[1].HostPath); err != nil || string(b) != "new" {
		t.Errorf("file: %q, %v", b, err)
	}
	if err := v.Teardown(t.Context(), "u1"); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(filepath.Join(real, "conf")); err != nil || string(b) != "new" {
		t.Errorf("Teardown changed the host's file: %q, %v", b, err)
	}
	if _, err := os.Stat(filepath.Join(real, "sub/dir/a")); err != nil {
		t.Errorf("Teardown removed the host's file: %v", err)
	}
}

// Each subPath leads through a link that leaves the volume or cannot be resolved. Afterwards, dir must still contain
// only "real" and "secret".
func TestSubPathStaysInside(t *testing.T) {
	v, dir := newVolumes(t)
	real, secret := filepath.Join(dir, "real"), filepath.Join(dir, "secret")
	if err := errors.Join(os.Mkdir(real, 0o755), os.Mkdir(secret, 0o700), os.Mkdir(filepath.Join(real, "in"), 0o755),
		os.Symlink(secret, filepath.Join(real, "absolute")),
		os.Symlink("../secret", filepath.Join(real, "up")),
		os.Symlink("in", filepath.Join(real, "inner")),
		os.Symlink("../../secret", filepath.Join(real, "in/deep")),
		os.Symlink("loop", filepath.Join(real, "loop")),
		os.Symlink("nowhere", filepath.Join(real, "dangling")),
	); err != nil {
		t.Fatal(err)
	}
	for _, sub := range []string{"absolute", "absolute/new", "up", "up/new/er", "in/deep", "inner/deep/x", "loop", "dangling", "dangling/x"} {
		_, err := containerMounts(t, v, newPod([]corev1.Volume{hostPathVolume("h", real, "")}, corev1.VolumeMount{Name: "h", MountPath: "/x", SubPath: sub}), api.Sources{})
		if err == nil || !strings.HasPrefix(err.Error(), `mount /x of container "c": subPath "`+sub+`" of volume "h": `) {
			t.Errorf("%s: got %v, want a subPath error", sub, err)
		}
	}
	if made, err := os.ReadDir(secret); err != nil || len(made) > 0 {
		t.Errorf("files were created outside the volume: %v, %v", made, err)
	}
	if made, err := os.ReadDir(dir); err != nil || len(made) != 2 {
		t.Errorf("files were created outside the volume: %v, %v", made, err)
	}
}

func TestOnlyThePodsOwnVolumesAreRelabeled(t *testing.T) {
	v, _ := newVolumes(t)
	p := newPod([]corev1.Volume{emptyDirVolume("own", corev1.EmptyDirVolumeSource{}), hostPathVolume("host", t.TempDir(), "")},
		corev1.VolumeMount{Name: "own", MountPath: "/own"}, corev1.VolumeMount{Name: "host", MountPath: "/host"})
	p.Spec.SecurityContext = &corev1.PodSecurityContext{SELinuxOptions: &corev1.SELinuxOptions{Level: "s0:c1,c2"}}
	if mounts := setup(t, v, p); !mounts[0].Relabel || mounts[1].Relabel {
		t.Errorf("want only the emptyDir relabeled: %+v", mounts)
	}
}
