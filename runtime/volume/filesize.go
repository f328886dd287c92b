package volume

import (
	"fmt"
	"os"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubernetes/pkg/apis/certificates"
	"k8s.io/kubernetes/pkg/fieldpath"

	"github.com/troupe-sh/troupe/api"
)

const (
	// maxFileBytes limits the files that the agent builds for one pod, which can list the same key any number of times.
	maxFileBytes = 256 << 20
	// maxCertificates limits a pod's podCertificate sources, each of which costs a key and a request.
	maxCertificates = 16
)

var (
	// fileOverhead is counted for each file, because even a small one takes a page.
	fileOverhead = int64(os.Getpagesize())
	// certificateBytes is counted for a podCertificate source: three files, of which two have the longest valid chain.
	certificateBytes = 3*fileOverhead + 2*certificates.MaxCertificateChainSize
)

var errFilesTooLarge = fmt.Errorf("the pod's configMap, secret, downwardAPI and projected volumes exceed %d MiB together: "+
	"mount fewer keys, or put the data into an image or a PVC", maxFileBytes>>20)

var errTooManyCertificates = fmt.Errorf("the pod has more than %d podCertificate sources: let its containers share a volume", maxCertificates)

// checkFileSize measures the result of [Files] for all of p's volumes, without building it. Files reports missing sources.
func checkFileSize(p *corev1.Pod, s api.Sources) error {
	size := fileSize{pod: p, sources: s}
	for _, vol := range p.Spec.Volumes {
		switch {
		case vol.ConfigMap != nil:
			size.addConfigMap(vol.ConfigMap.Name, vol.ConfigMap.Items)
		case vol.Secret != nil:
			size.addSecret(vol.Secret.SecretName, vol.Secret.Items)
		case vol.DownwardAPI != nil:
			size.addFields(vol.DownwardAPI.Items)
		case vol.Projected != nil:
			size.addProjected(vol.Projected.Sources)
		}
	}
	if size.exceeded() {
		return errFilesTooLarge
	}
	if size.certificates > maxCertificates {
		return errTooManyCertificates
	}
	return nil
}

// fileSize adds up the size of files. It stops at the limit, which also bounds its time.
type fileSize struct {
	pod     *corev1.Pod
	sources api.Sources
	bytes   int64

	certificates int // the number of podCertificate sources
}

func (f *fileSize) exceeded() bool { return f.bytes > maxFileBytes }

func (f *fileSize) addProjected(sources []corev1.VolumeProjection) {
	for _, source := range sources {
		switch {
		case source.ConfigMap != nil:
			f.addConfigMap(source.ConfigMap.Name, source.ConfigMap.Items)
		case source.Secret != nil:
			f.addSecret(source.Secret.Name, source.Secret.Items)
		case source.DownwardAPI != nil:
			f.addFields(source.DownwardAPI.Items)
		case source.ClusterTrustBundle != nil:
			f.addTrustBundles(source.ClusterTrustBundle)
		case source.PodCertificate != nil:
			f.bytes += certificateBytes
			f.certificates++
		}
	}
}

func (f *fileSize) addConfigMap(name string, items []corev1.KeyToPath) {
	if m := f.sources.ConfigMaps[name]; m != nil && !f.exceeded() {
		f.bytes += keyBytes(m.Data, items) + keyBytes(m.BinaryData, items)
	}
}

func (f *fileSize) addSecret(name string, items []corev1.KeyToPath) {
	if s := f.sources.Secrets[name]; s != nil && !f.exceeded() {
		f.bytes += keyBytes(s.Data, items)
	}
}

func (f *fileSize) addTrustBundles(source *corev1.ClusterTrustBundleProjection) {
	if f.exceeded() {
		return
	}
	f.bytes += fileOverhead
	bundles, _ := selectTrustBundles(f.sources, source) // Files reports the error
	for _, b := range bundles {
		f.bytes += int64(len(b.Spec.TrustBundle))
	}
}

func (f *fileSize) addFields(items []corev1.DownwardAPIVolumeFile) {
	for _, item := range items {
		f.bytes += fileOverhead
		if item.FieldRef != nil && !f.exceeded() {
			value, _ := fieldpath.ExtractFieldPathAsString(f.pod, item.FieldRef.FieldPath) // Files reports an invalid path
			f.bytes += int64(len(value))
		}
	}
}

// keyBytes returns the size of the files for items, or for all keys if there are no items.
func keyBytes[V string | []byte](data map[string]V, items []corev1.KeyToPath) (n int64) {
	if len(items) == 0 {
		for _, value := range data {
			n += int64(len(value)) + fileOverhead
		}
	}
	for _, item := range items {
		if value, ok := data[item.Key]; ok {
			n += int64(len(value)) + fileOverhead
		}
	}
	return n
}
