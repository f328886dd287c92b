package volume

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/kubernetes/pkg/volume"
	"k8s.io/kubernetes/pkg/volume/configmap"
	"k8s.io/kubernetes/pkg/volume/downwardapi"
	"k8s.io/kubernetes/pkg/volume/secret"
	"k8s.io/kubernetes/pkg/volume/util"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	configMapPlugin   = "kubernetes.io~configmap"
	secretPlugin      = "kubernetes.io~secret"
	downwardAPIPlugin = "kubernetes.io~downward-api"
	projectedPlugin   = "kubernetes.io~projected"
)

// dataLink is the symbolic link with which Kubernetes' AtomicWriter selects a volume's current files. All of
// the writer's own entries begin with "..".
const dataLink = "..data"

// filePluginDir returns the plugin directory of a configMap, secret, downwardAPI or projected volume, and otherwise "".
func filePluginDir(vol corev1.Volume) string {
	switch {
	case vol.ConfigMap != nil:
		return configMapPlugin
	case vol.Secret != nil:
		return secretPlugin
	case vol.DownwardAPI != nil:
		return downwardAPIPlugin
	case vol.Projected != nil:
		return projectedPlugin
	}
	return ""
}

// Payload holds the files of a volume by relative path.
type Payload map[string]util.FileProjection

// Files returns the content of a configMap, secret, downwardAPI or projected volume, and nil for other types.
func Files(p *corev1.Pod, vol corev1.Volume, s api.Sources, m pod.Machine) (Payload, error) {
	switch {
	case vol.ConfigMap != nil:
		c := vol.ConfigMap
		return configMapFiles(s, c.Name, c.Items, c.DefaultMode, c.Optional)
	case vol.Secret != nil:
		c := vol.Secret
		return secretFiles(s, c.SecretName, c.Items, c.DefaultMode, c.Optional)
	case vol.DownwardAPI != nil:
		return downwardapi.CollectData(vol.DownwardAPI.Items, p, node{allocatable: m.Allocatable}, vol.DownwardAPI.DefaultMode, nil)
	case vol.Projected != nil:
		return projectedFiles(p, vol.Projected, s, m)
	}
	return nil, nil
}

func configMapFiles(s api.Sources, name string, items []corev1.KeyToPath, mode *int32, optional *bool) (Payload, error) {
	isOptional := optional != nil && *optional
	m, err := s.ConfigMap(name)
	if isOptional && apierrors.IsNotFound(err) {
		m, err = &corev1.ConfigMap{}, nil
	}
	if err != nil {
		return nil, err
	}
	files, err := configmap.MakePayload(items, m, mode, nil, isOptional)
	return files, catalog.MissingKey.WrapFor(api.ConfigMaps, name, err)
}

func secretFiles(s api.Sources, name string, items []corev1.KeyToPath, mode *int32, optional *bool) (Payload, error) {
	isOptional := optional != nil && *optional
	m, err := s.Secret(name)
	if isOptional && apierrors.IsNotFound(err) {
		m, err = &corev1.Secret{}, nil
	}
	if err != nil {
		return nil, err
	}
	files, err := secret.MakePayload(items, m, mode, nil, isOptional)
	return files, catalog.MissingKey.WrapFor(api.Secrets, name, err)
}

// projectedFiles merges the files of all sources. If two have the same path, the later one wins.
func projectedFiles(p *corev1.Pod, v *corev1.ProjectedVolumeSource, s api.Sources, m pod.Machine) (Payload, error) {
	all := Payload{}
	var errs []error
	for _, source := range v.Sources {
		var files Payload
		var err error
		switch {
		case source.ConfigMap != nil:
			c := source.ConfigMap
			files, err = configMapFiles(s, c.Name, c.Items, v.DefaultMode, c.Optional)
		case source.Secret != nil:
			c := source.Secret
			files, err = secretFiles(s, c.Name, c.Items, v.DefaultMode, c.Optional)
		case source.DownwardAPI != nil:
			files, err = downwardapi.CollectData(source.DownwardAPI.Items, p, node{allocatable: m.Allocatable}, v.DefaultMode, nil)
		case source.ClusterTrustBundle != nil:
			files, err = trustBundleFiles(p, s, source.ClusterTrustBundle, v.DefaultMode)
		case source.ServiceAccountToken != nil: // see projectTokens
		case source.PodCertificate != nil: // see projectCertificates
		default: // an API server that emulates Kubernetes 1.36 leaves the newer sources empty
			err = fmt.Errorf("this type of projected source is %w; use configMap, secret, downwardAPI or serviceAccountToken, "+
				`or run "troupe upgrade --confirm" and apply the manifest again for clusterTrustBundle and podCertificate `+
				"(delete a bare Pod or a Job first, because its volumes cannot be changed)", ErrUnsupported)
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}
		maps.Copy(all, files)
	}
	return all, utilerrors.NewAggregate(errs)
}

// node implements the part of [volume.VolumeHost] that downwardapi.CollectData uses.
type node struct {
	volume.VolumeHost
	allocatable corev1.ResourceList
}

// GetNodeAllocatable implements [volume.VolumeHost].
func (n node) GetNodeAllocatable() (corev1.ResourceList, error) { return n.allocatable, nil }

// write replaces a volume's files atomically. All types but configMap are on tmpfs, because they may contain
// Secrets.
func (v *Volumes) write(p *corev1.Pod, vol corev1.Volume, path string, files Payload) error {
	lock := v.locksOf(p.UID).filesOf(vol.Name)
	lock.Lock()
	defer lock.Unlock()
	if err := os.MkdirAll(path, 0o750); err != nil {
		return err
	}
	if vol.ConfigMap == nil {
		mounted, err := mountinfo.Mounted(path)
		if err == nil && !mounted {
			err = mountInMemory("tmpfs", path, "")
		}
		if err != nil {
			return err
		}
	}
	hasData, err := exists(filepath.Join(path, dataLink))
	if err != nil {
		return err
	}
	if !hasData && vol.ConfigMap != nil { // a tmpfs keeps its mode of 1777, as with kubelet
		if err := unix.Chmod(path, 0o777); err != nil {
			return fmt.Errorf("chmod %s: %w", path, err)
		}
	}
	if err := errors.Join(util.MakeNestedMountpoints(vol.Name, path, *p), clearUnfinished(path)); err != nil {
		return err
	}
	w, err := util.NewAtomicWriter(path, fmt.Sprintf("pod %s/%s volume %s", p.Namespace, p.Name, vol.Name))
	if err != nil {
		return err
	}
	owner, hasOwner := fileOwnerOf(p, vol.Name)
	return w.Write(files, func(version string) error {
		if hasOwner {
			return setOwner(filepath.Join(path, version), files, owner)
		}
		if p.Spec.SecurityContext == nil {
			return nil
		}
		return volume.NewVolumeOwnership(readOnly{}, path, p.Spec.SecurityContext.FSGroup, nil, nil).ChangePermissions()
	})
}

// clearUnfinished removes the leftovers of an interrupted AtomicWriter. The next writer would fail on the
// temporary link, and never delete the directories.
func clearUnfinished(path string) error {
	current, err := os.Readlink(filepath.Join(path, dataLink))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if name := e.Name(); strings.HasPrefix(name, "..") && name != dataLink && name != current {
			if err := os.RemoveAll(filepath.Join(path, name)); err != nil {
				return err
			}
		}
	}
	return nil
}

// readOnly implements the part of [volume.Mounter] that is needed to give fsGroup read-only access.
type readOnly struct{ volume.Mounter }

// GetAttributes implements [volume.Mounter].
func (readOnly) GetAttributes() volume.Attributes { return volume.Attributes{ReadOnly: true} }
