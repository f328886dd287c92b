//go:build integration

package volume

import (
	"context"
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Setup prepares a pod's volumes, and Mounts resolves them for each start of a container. configMaps and secrets take
// triples of name, key and value. The helpers are in volume_test.go and files_test.go. newPod's only container mounts
// all volumes unless mounts are given, and setup returns its resolved mounts. secretVolume and configMapVolume take the
// volume's name, the object's name and a file mode.

func wantContent(t *testing.T, path, content string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != content {
		t.Errorf("%s: got %q, %v; want %q", path, got, err, content)
	}
}

func TestEachStartResolvesSubPaths(t *testing.T) {
	v, dir := newVolumes(t)
	must.Succeed(t, os.Symlink(".", dir+"/link"))
	v.dir = dir + "/link/pods" // the mount table has another name for it
	p := newPod([]corev1.Volume{emptyDirVolume("d", corev1.EmptyDirVolumeSource{})},
		corev1.VolumeMount{Name: "d", MountPath: "/file", SubPath: "file"}, corev1.VolumeMount{Name: "d", MountPath: "/dir", SubPath: "dir"})
	paths, err := v.Setup(t.Context(), p, api.Sources{})
	must.Succeed(t, err)
	root := paths["d"].Path
	for _, version := range []string{"1", "2"} {
		must.Succeed(t, os.WriteFile(root+"/file", []byte(version), 0o600), os.Mkdir(root+"/dir", 0o700), os.WriteFile(root+"/dir/x", []byte(version), 0o600))
		mounts, err := v.Mounts(t.Context(), p, &p.Spec.Containers[0], pod.Setting{Volumes: paths})
		must.Succeed(t, err)
		wantContent(t, mounts[0].HostPath, version)
		wantContent(t, mounts[1].HostPath+"/x", version)
		must.Succeed(t, os.Remove(root+"/file"), os.Rename(root+"/dir", root+"/old"+version))
	}
	wantContent(t, root+"/old1/x", "1")
	must.Succeed(t, v.Teardown(t.Context(), p.UID))
}

func TestSubPathFollowsLinksThatEndInAHostPath(t *testing.T) {
	v, dir := newVolumes(t)
	root := dir + "/app"
	must.Succeed(t, os.MkdirAll(root+"/1", 0o755), os.Symlink(root, dir+"/alias"), os.Symlink(root+"/1", root+"/absolute"), os.Symlink("../app/1", root+"/around"))
	for sub, target := range map[string]string{"absolute": "/1", "around": "/1", "absolute/new/er": "/1/new/er"} {
		mounts := setup(t, v, newPod([]corev1.Volume{hostPathVolume("h", dir+"/alias", "")}, corev1.VolumeMount{Name: "h", MountPath: "/x", SubPath: sub}))
		must.Succeed(t, os.WriteFile(root+target+"/file", []byte(sub), 0o600))
		wantContent(t, mounts[0].HostPath+"/file", sub)
	}
}

// An absolute link is rejected even if it leads back into the volume. EXDEV is openat2's error for a path that escapes.
func TestLinksInAnEmptyDirAreNotResolvedOnTheHost(t *testing.T) {
	v, _ := newVolumes(t)
	p := newPod([]corev1.Volume{emptyDirVolume("d", corev1.EmptyDirVolumeSource{})})
	root := setup(t, v, p)[0].HostPath
	must.Succeed(t, os.Symlink(root, root+"/link"))
	p.Spec.Containers[0].VolumeMounts[0].SubPath = "link"
	if _, err := containerMounts(t, v, p, api.Sources{}); !errors.Is(err, unix.EXDEV) {
		t.Errorf("got %v, want that the link escapes", err)
	}
}

// With fs.protected_symlinks, as in "make kernel", root cannot follow another user's link in a sticky directory, such as
// an emptyDir in memory. The setting must not affect subPaths. Every valid one here leads to a/file.
func TestSubPathWithAUsersLinksInAStickyDirectory(t *testing.T) {
	v, _ := newVolumes(t)
	p := newPod([]corev1.Volume{emptyDirVolume("d", corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory})})
	root := setup(t, v, p)[0].HostPath
	must.Succeed(t, os.MkdirAll(root+"/a/b", 0o755), os.WriteFile(root+"/a/file", []byte("data"), 0o600))
	for link, target := range map[string]string{
		"direct": "a/file", "chain": "direct", "dir": "a/b", "slash": "dir/", "a/b/up": "../file",
		"absolute": root + "/a/file", "around": "../d/a/file", "loop": "loop",
	} {
		must.Succeed(t, os.Symlink(target, root+"/"+link), os.Lchown(root+"/"+link, 1000, 1000))
	}
	for sub, want := range map[string]error{
		"direct": nil, "chain": nil, "dir/up": nil, "slash/up": nil,
		"absolute": unix.EXDEV, "around": unix.EXDEV, "loop": unix.ELOOP,
	} {
		p.Spec.Containers[0].VolumeMounts[0].SubPath = sub
		if mounts, err := containerMounts(t, v, p, api.Sources{}); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", sub, err, want)
		} else if err == nil {
			wantContent(t, mounts["c"][0].HostPath, "data")
		}
	}
}

func TestUnusedVolumesAreNotSetUp(t *testing.T) {
	v, dir := newVolumes(t)
	p := newPod(nil)
	p.Spec.Volumes = []corev1.Volume{secretVolume("s", "absent", 0o600), hostPathVolume("h", dir+"/absent", corev1.HostPathSocket)}
	if paths, err := v.Setup(t.Context(), p, api.Sources{}); err != nil || len(paths) > 0 {
		t.Errorf("got %v, %v; want no volumes and no error", paths, err)
	}
}

// After an agent restart, a volume whose Secret was deleted keeps its files and is marked Stale. One that was never
// written gets no path.
func TestADeletedSourceLeavesAStaleVolume(t *testing.T) {
	v, dir := newVolumes(t)
	p := newPod([]corev1.Volume{secretVolume("deleted", "key", 0o600)})
	setUpVolume(t, v, p, secrets("key", "a", "1"))
	p = newPod(append(p.Spec.Volumes, secretVolume("missing", "absent", 0o600), emptyDirVolume("e", corev1.EmptyDirVolumeSource{})))
	paths, err := New(dir, v.machine, nil).Setup(t.Context(), p, api.Sources{})
	if err == nil || len(paths) != 2 || !paths["deleted"].Stale || paths["e"].Stale {
		t.Fatalf("got %v, %v; want an error, a stale volume and the emptyDir", paths, err)
	}
	wantContent(t, paths["deleted"].Path+"/a", "1")
}

func TestAnUntypedHostPathIsCreatedAtEachStart(t *testing.T) {
	v, dir := newVolumes(t)
	p := newPod([]corev1.Volume{hostPathVolume("h", dir+"/late", "")})
	paths, err := v.Setup(t.Context(), p, api.Sources{})
	if created, _ := exists(dir + "/late"); created || err != nil {
		t.Fatalf("Setup created the path, or failed: %v", err)
	}
	for range 2 {
		_, err := v.Mounts(t.Context(), p, &p.Spec.Containers[0], pod.Setting{Volumes: paths})
		must.Succeed(t, err, unix.Rmdir(dir+"/late"))
	}
}

// An update deletes the old files, which the starting container is about to mount. The start lasts until ctx is
// canceled.
func TestAnUpdateWaitsForAStartWithASubPath(t *testing.T) {
	v, _ := newVolumes(t)
	p := newPod([]corev1.Volume{configMapVolume("v", "game", 0o644)}, corev1.VolumeMount{Name: "v", MountPath: "/x", SubPath: "lives"})
	dir := setUpVolume(t, v, p, configMaps("game", "lives", "3"))
	ctx, started := context.WithCancel(t.Context())
	defer started()
	_, err := v.Mounts(ctx, p, &p.Spec.Containers[0], pod.Setting{Volumes: pod.VolumePaths{"v": {Path: dir}}})
	must.Succeed(t, err)
	if v.locksOf(p.UID).filesOf("v").TryLock() {
		t.Fatal("the files can be replaced during the start")
	}
	started()
	setUpVolume(t, v, p, configMaps("game", "lives", "4"))
	wantContent(t, dir+"/lives", "4")
}

func TestABidirectionalSubPathPropagatesMounts(t *testing.T) {
	v, dir := newVolumes(t)
	root := dir + "/host"
	must.Succeed(t, os.Mkdir(root, 0o755), mountInMemory("tmpfs", root, ""))
	defer detach(root)
	must.Succeed(t, unix.Mount("", root, "", unix.MS_SHARED, ""))
	p := newPod([]corev1.Volume{hostPathVolume("h", root, "")},
		corev1.VolumeMount{Name: "h", MountPath: "/x", SubPath: "sub", MountPropagation: new(corev1.MountPropagationBidirectional)})
	inner := setup(t, v, p)[0].HostPath + "/inner"
	must.Succeed(t, os.Mkdir(inner, 0o755), mountInMemory("tmpfs", inner, ""), os.WriteFile(inner+"/file", []byte("x"), 0o600))
	must.Succeed(t, v.Teardown(t.Context(), p.UID))
	wantContent(t, root+"/sub/inner/file", "x")
}

// An ephemeral container that uses a PVC in the wrong mode must fail without affecting the app.
func TestEachStartChecksTheVolumeMode(t *testing.T) {
	v, dir := newVolumes(t)
	mounts := corev1.Container{VolumeMounts: []corev1.VolumeMount{{Name: "v", MountPath: "/x"}}}
	maps := corev1.Container{VolumeDevices: []corev1.VolumeDevice{{Name: "v", DevicePath: "/x"}}}
	in := pod.Setting{Volumes: pod.VolumePaths{"v": {Path: dir}}}
	for name, c := range map[string]struct {
		app, debugger corev1.Container
		want          error
	}{
		"file system":             {mounts, mounts, nil},
		"block":                   {maps, maps, nil},
		"file system as a device": {mounts, maps, errNotBlock},
		"block as a mount":        {maps, mounts, errNotFileSystem},
	} {
		p := newPod([]corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{}}}})
		p.Spec.Containers = []corev1.Container{c.app}
		p.Spec.EphemeralContainers = []corev1.EphemeralContainer{{EphemeralContainerCommon: corev1.EphemeralContainerCommon(c.debugger)}}
		if _, err := v.Mounts(t.Context(), p, &c.debugger, in); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
		if _, err := v.Mounts(t.Context(), p, &c.app, in); err != nil {
			t.Errorf("%s: the app cannot restart: %v", name, err)
		}
		uses := podForMounter(p, p.Spec.Volumes).Spec.Containers[0]
		if len(uses.VolumeMounts) > 0 && len(uses.VolumeDevices) > 0 {
			t.Errorf("%s: the next setup requests both modes", name)
		}
	}
}
