package deploy

import _ "embed" // for the manifests

var (
	//go:embed local-path-class.yaml
	localPathClass string
	//go:embed traefik-class.yaml
	traefikClass string
	//go:embed traefik-middleware-crd.yaml
	middlewareCRD string
)

// Manifests returns the manifests that "troupe manifest" prints, by name.
func Manifests() map[string]string {
	return map[string]string{
		"k3s":                    localPathClass + "---\n" + traefikClass + "---\n" + middlewareCRD,
		"local-path":             localPathClass,
		"traefik-middleware-crd": middlewareCRD,
	}
}
