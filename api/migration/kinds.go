package migration

import (
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
)

// ApplyK3s is the command that defines the names and the CRD that k3s manifests expect.
const ApplyK3s = `"troupe manifest k3s | troupe apply -f -"`

const (
	traefikGroup       = "traefik.io"
	legacyTraefikGroup = "traefik.containo.us"
	traefik            = "traefik"

	orKeepTraefik = ", or keep Traefik (docs/start/k3s.md#keep-traefik)"
)

// addon is a kind that another cluster's add-on defines.
type addon struct {
	// program implements the kind, as in [isInstalled]. If it is empty, the CRD is all that Troupe checks for.
	program string
	remedy  string
}

// addons has the kinds by group and name. An empty name stands for the group's other kinds.
var addons = map[schema.GroupKind]addon{
	{Group: "helm.cattle.io", Kind: "HelmChart"}: {
		"helm-controller",
		`Troupe has no Helm controller: run "helm upgrade --install" with this chart, version and values`,
	},
	{Group: "helm.cattle.io", Kind: "HelmChartConfig"}: {
		"helm-controller",
		`Troupe has no Helm controller: pass these values to "helm upgrade --install", or for Traefik configure the built-in ingress (docs/apps/ingress.md) and its address (docs/operate/floating-addresses.md)`,
	},
	{Group: "upgrade.cattle.io"}: {
		"system-upgrade-controller",
		`Troupe has no system-upgrade-controller: leave this object out, and upgrade with "troupe upgrade"`,
	},
	{Group: "talos.dev"}: {
		"talos",
		"only Talos uses this kind: leave this object out",
	},
	{Group: "tuppr.home-operations.com"}: {
		"tuppr",
		`tuppr upgrades only Talos: leave this object out, and upgrade with "troupe upgrade"`,
	},
	{Group: "k3s.cattle.io"}: {
		"k3s",
		"only k3s uses this kind: leave this object out",
	},

	{Group: traefikGroup, Kind: "Middleware"}: {
		"",
		"the built-in ingress needs this kind's CRD: run " + ApplyK3s + orKeepTraefik,
	},
	{Group: legacyTraefikGroup, Kind: "Middleware"}: {
		"",
		"change apiVersion to traefik.io/v1alpha1, and install its CRD with " + ApplyK3s,
	},
	{Group: traefikGroup, Kind: "IngressRoute"}: {
		traefik,
		"the built-in ingress does not serve IngressRoutes: write an Ingress, which can keep the Middlewares in the annotation " + ingressapi.MiddlewaresAnnotation + orKeepTraefik,
	},
	{Group: traefikGroup, Kind: "IngressRouteTCP"}: {
		traefik,
		"the built-in ingress serves only HTTP: expose the port with a LoadBalancer Service" + orKeepTraefik,
	},
	{Group: traefikGroup, Kind: "IngressRouteUDP"}: {
		traefik,
		"the built-in ingress serves only HTTP: expose the port with a LoadBalancer Service" + orKeepTraefik,
	},
	{Group: traefikGroup, Kind: "TLSStore"}: {
		traefik,
		"the built-in ingress does not read TLSStores: store the default certificate in the Secret kube-system/" + ingressapi.DefaultCertificate.Name,
	},
	{Group: traefikGroup}: {
		traefik,
		"the built-in ingress supports only Middlewares of Traefik's kinds: leave this object out" + orKeepTraefik,
	},

	{Group: "cert-manager.io"}: {
		"",
		"install cert-manager, or leave this object out and use automatic HTTPS (docs/apps/https.md)",
	},
	{Group: "metallb.io"}: {
		"",
		"install MetalLB, or leave this object out and set --address-pool (docs/operate/floating-addresses.md)",
	},
	{Group: "gateway.networking.k8s.io"}: {
		"",
		"install the CRDs of Gateway API first (docs/apps/gateway-api.md)",
	},
	{Group: "kustomize.config.k8s.io"}: {
		"",
		"this is a kustomization: pass its directory with -k",
	},
}

func addonOf(kind schema.GroupKind) addon {
	if a, ok := addons[kind]; ok {
		return a
	}
	if kind.Group == legacyTraefikGroup {
		return addonOf(schema.GroupKind{Group: traefikGroup, Kind: kind.Kind})
	}
	return addons[schema.GroupKind{Group: kind.Group}]
}

// Remedy returns what to do about a well-known kind that the cluster does not serve, or "".
func Remedy(kind schema.GroupKind) string { return addonOf(kind).remedy }

// AddonName names the add-on that defines an API group by its domain, such as fluxcd.io for source.toolkit.fluxcd.io.
func AddonName(group string) string {
	if group == legacyTraefikGroup {
		return traefikGroup
	}
	labels := strings.Split(group, ".")
	switch domain := strings.Join(labels[max(0, len(labels)-2):], "."); domain {
	case "k8s.io", "x-k8s.io", "cattle.io", "coreos.com", "github.io": // several projects share these
		return group
	default:
		return domain
	}
}

// IsLeftBehind reports whether a kind belongs to a component of k3s or Talos that c lacks. Users install other add-ons
// themselves, and can do so again.
func IsLeftBehind(c Cluster, kind schema.GroupKind) bool {
	program := addonOf(kind).program
	if AddonName(kind.Group) == traefikGroup {
		program = traefik
	}
	return program != "" && !isInstalled(c, program)
}

// customWarnings reports a custom resource whose CRD exists, but on which nothing acts.
func customWarnings(c Cluster, o *api.Custom) []string {
	if ingressapi.IsMiddleware(o.Resource) {
		if err := ingressapi.DecodeMiddleware(o).Err; err != nil && !isInstalled(c, traefik) {
			return []string{fmt.Sprintf("spec: %v, so the routes that use this Middleware respond with status 503: change it, or remove it from their Ingresses (docs/apps/ingress-annotations.md)", err)}
		}
		return nil
	}
	if a := addonOf(o.GroupVersionKind().GroupKind()); a.program != "" && !isInstalled(c, a.program) {
		return []string{"this object has no effect: " + a.remedy}
	}
	return nil
}
