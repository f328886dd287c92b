package volume

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/util/cert"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
)

// trustBundleFiles returns the file of a clusterTrustBundle source. Its certificates are distinct, and sorted so
// that the file changes only with them.
func trustBundleFiles(p *corev1.Pod, s api.Sources, source *corev1.ClusterTrustBundleProjection, mode *int32) (Payload, error) {
	bundles, err := selectTrustBundles(s, source)
	if err != nil {
		return nil, err
	}
	var anchors [][]byte
	for _, b := range bundles {
		anchors = append(anchors, certificateBlocks(b.Spec.TrustBundle)...)
	}
	slices.SortFunc(anchors, bytes.Compare)
	anchors = slices.CompactFunc(anchors, bytes.Equal)
	return Payload{source.Path: credentialFile(p, bytes.Join(anchors, nil), mode)}, nil
}

// selectTrustBundles returns the bundles that source selects. That can be none only if source is optional.
func selectTrustBundles(s api.Sources, source *corev1.ClusterTrustBundleProjection) (selected []*certificatesv1.ClusterTrustBundle, err error) {
	optional := ptr.Deref(source.Optional, false)
	if source.Name != nil {
		if b := s.TrustBundles[*source.Name]; b != nil {
			selected = append(selected, b)
		} else if !optional {
			return nil, apierrors.NewNotFound(certificatesv1.Resource("clustertrustbundle"), *source.Name)
		}
		return selected, nil
	}
	if source.SignerName == nil {
		return nil, errors.New("a clusterTrustBundle source needs a name or a signerName")
	}
	selector, err := metav1.LabelSelectorAsSelector(source.LabelSelector) // nil matches nothing
	if err != nil {
		return nil, fmt.Errorf("labelSelector of a clusterTrustBundle source: %w", err)
	}
	for _, b := range s.TrustBundles {
		if b.Spec.SignerName == *source.SignerName && selector.Matches(labels.Set(b.Labels)) {
			selected = append(selected, b)
		}
	}
	if len(selected) == 0 && !optional {
		return nil, fmt.Errorf("combination of signerName %q and labelSelector matched zero ClusterTrustBundles", *source.SignerName)
	}
	return selected, nil
}

// certificateBlocks splits PEM text into its blocks, without their headers and the text between them.
func certificateBlocks(text string) (all [][]byte) {
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		all = append(all, pem.EncodeToMemory(&pem.Block{Type: cert.CertificateBlockType, Bytes: block.Bytes}))
	}
	return all
}
