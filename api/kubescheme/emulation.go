package kubescheme

import (
	"slices"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/apiserver/pkg/util/compatibility"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	basecompatibility "k8s.io/component-base/compatibility"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubeversion"
)

// Emulate gives Kubernetes' code in this process the feature gates, defaults and CEL libraries of version m, like
// the flag --emulated-version of kube-apiserver. Call it before the API server and the controllers are built,
// because they read some gates only once.
func Emulate(m kubeversion.Minor) error {
	v := version.MajorMinor(1, uint(m))
	effective, _ := compatibility.DefaultComponentGlobalsRegistry.ComponentGlobalsOrRegister(
		basecompatibility.DefaultKubeComponent, compatibility.DefaultBuildEffectiveVersion(), utilfeature.DefaultMutableFeatureGate)
	effective.SetEmulationVersion(v)
	return utilfeature.DefaultMutableFeatureGate.SetEmulationVersion(v)
}

// EffectiveVersion returns the version for the configuration of Kubernetes' servers and admission plugins.
func EffectiveVersion() basecompatibility.EffectiveVersion {
	return compatibility.DefaultComponentGlobalsRegistry.EffectiveVersionFor(basecompatibility.DefaultKubeComponent)
}

// Emulated returns the version as which this process behaves.
func Emulated() kubeversion.Minor {
	return kubeversion.Minor(EffectiveVersion().EmulationVersion().Minor())
}

// Serves reports whether the emulated version has the kind.
func Serves(k *api.Kind) bool {
	lifecycle, ok := k.New().(interface{ APILifecycleIntroduced() (major, minor int) })
	if !ok {
		return true
	}
	_, introduced := lifecycle.APILifecycleIntroduced()
	return kubeversion.Minor(introduced) <= Emulated()
}

// introducedIn has the first Kubernetes version of the group versions whose types do not declare it.
var introducedIn = map[schema.GroupVersion]kubeversion.Minor{{Group: "metrics.k8s.io", Version: "v1"}: 37}

// ServesVersion reports false for a built-in group version that has no kinds in the emulated version.
func ServesVersion(gv schema.GroupVersion) bool {
	if introducedIn[gv] > Emulated() {
		return false
	}
	kinds := slices.DeleteFunc(slices.Clone(api.Kinds()), func(k *api.Kind) bool { return k.GroupVersion() != gv })
	return len(kinds) == 0 || slices.ContainsFunc(kinds, Serves)
}
