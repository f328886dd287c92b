// Package kubescheme provides Kubernetes' scheme, and sets the process-wide options that
// Kubernetes' defaulting and validation read. Code that only encodes or decodes stored objects
// uses package api, which is much smaller.
package kubescheme

import (
	"fmt"

	apiextensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/install"
	"k8s.io/apimachinery/pkg/runtime"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	apiregistration "k8s.io/kube-aggregator/pkg/apis/apiregistration/install"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	_ "k8s.io/kubernetes/pkg/apis/admissionregistration/install" // registers its kinds with Scheme, as do those below
	_ "k8s.io/kubernetes/pkg/apis/apps/install"
	_ "k8s.io/kubernetes/pkg/apis/autoscaling/install"
	_ "k8s.io/kubernetes/pkg/apis/batch/install"
	_ "k8s.io/kubernetes/pkg/apis/certificates/install"
	_ "k8s.io/kubernetes/pkg/apis/coordination/install"
	_ "k8s.io/kubernetes/pkg/apis/core/install"
	_ "k8s.io/kubernetes/pkg/apis/discovery/install"
	_ "k8s.io/kubernetes/pkg/apis/events/install"
	_ "k8s.io/kubernetes/pkg/apis/flowcontrol/install"
	_ "k8s.io/kubernetes/pkg/apis/networking/install"
	_ "k8s.io/kubernetes/pkg/apis/node/install"
	_ "k8s.io/kubernetes/pkg/apis/policy/install"
	_ "k8s.io/kubernetes/pkg/apis/rbac/install"
	_ "k8s.io/kubernetes/pkg/apis/resource/install"
	_ "k8s.io/kubernetes/pkg/apis/scheduling/install"
	_ "k8s.io/kubernetes/pkg/apis/storage/install"
	_ "k8s.io/kubernetes/pkg/apis/storagemigration/install"
	"k8s.io/kubernetes/pkg/capabilities"
	"k8s.io/kubernetes/pkg/features"

	"github.com/troupe-sh/troupe/api/troupev1"
)

// Scheme has every version of every built-in kind, with its defaults and conversions.
var Scheme = setUp()

func setUp() *runtime.Scheme {
	// The other groups install themselves when they are imported.
	apiextensions.Install(legacyscheme.Scheme)
	apiregistration.Install(legacyscheme.Scheme)
	troupev1.Install(legacyscheme.Scheme)
	if err := guardAutoscalerAnnotations(legacyscheme.Scheme); err != nil {
		panic(fmt.Errorf("register a conversion: %w", err)) // its types are not pointers
	}

	// Kubernetes silently drops the fields of a disabled feature, and Troupe implements this one.
	const gate = string(features.ContainerStopSignals)
	if err := utilfeature.DefaultMutableFeatureGate.SetFromMap(map[string]bool{gate: true}); err != nil {
		panic(fmt.Errorf("enable feature gate %s: %w", gate, err)) // the gate does not exist
	}

	// Privileged containers are allowed, as with kubeadm and k3s. A namespace's Pod Security
	// level can forbid them.
	const allowPrivileged, noBandwidthLimit = true, 0
	capabilities.Setup(allowPrivileged, noBandwidthLimit)
	return legacyscheme.Scheme
}
