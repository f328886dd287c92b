// Package annotations finds the annotations that are meant for Troupe but have no effect, because
// they are misspelled or in the wrong place. A test ties its table to docs/reference/annotations.md.
package annotations

const (
	domain = "troupe.sh"
	prefix = domain + "/"

	pod = "Pod"
	pvc = "PersistentVolumeClaim"
)

// kindsOf maps each annotation that users set to the kinds on which it has an effect. The names
// lack their prefix, so that test/architecture still notices one that no other code uses.
var kindsOf = map[string][]string{
	muteName: {"Any kind except Node"}, // see acceptsMute

	"at-most-once":     {pod},
	"rebalance":        {pod},
	"wait-for-mounts":  {pod},
	"before-backup":    {pod},
	"after-backup":     {pod},
	"backup-container": {pod},

	"max-restart-backoff":   {pod},
	"cluster-image-digests": {pod},
	"docker-restart":        {pod},
	"keep-files":            {pod},
	"stopped":               {pod},

	"fill-from-image":   {pod},
	"image-healthcheck": {pod},
	"keep-volumes":      {pod},
	"file-owners":       {pod},
	"run-as":            {pod},
	"docker-resolver":   {pod},
	"dns-aliases":       {"Service"},
	"thin":              {pvc},

	"all-ports":           {"Service"},
	"stable-address":      {"Service"},
	"keep-client-address": {"Service"},
	"unready-fallback":    {"Service"},

	"scale-to-zero-after":      {"Deployment", "StatefulSet"},
	"rollback-on-failure":      {"Deployment", "StatefulSet", "DaemonSet"},
	"restart-on-config-change": {"Deployment", "StatefulSet", "DaemonSet"},
	"progress-deadline":        {"StatefulSet", "DaemonSet"},

	"certificate-issuer": {"Ingress", "Gateway"},
	"hsts":               {"Ingress", "IngressClass"},
	"compress":           {"Ingress", "IngressClass"},
	"sso-namespaces":     {"Ingress", "IngressClass"},
	"share-hosts-with":   {"Ingress"},
	"share-headers-with": {"Middleware"},
	"yield-ports":        {"Service"},

	"ingress-address":            {"Namespace"},
	"share-ingress-address-with": {"Namespace"},

	"source-check-exempt":   {"Namespace"},
	"network-limits-exempt": {"Namespace"},
	"attach-networks":       {"CustomResourceDefinition"},
	"share-network-with":    {"NetworkAttachmentDefinition"},

	"backup-schedule":  {pvc},
	"backup-to":        {pvc},
	"backup-keep":      {pvc},
	"longest-pause":    {pvc},
	"copy-schedule":    {pvc},
	"copy-to":          {pvc},
	"failover-after":   {pvc},
	"failover-max-age": {pvc},

	"failure-silence":     {"Node"},
	"failure-unreachable": {"Node"},
	"failure-not-ready":   {"Node"},
	"failure-lease":       {"Node"},
}

// setByTroupe lists the annotations and labels that Troupe writes. They are accepted on any object.
var setByTroupe = []string{
	"address", "address-claim", "address-pool", "backup-maintenance", "ca-progress", "ca-state", "certificate-checksum", "cluster-images",
	"config-change", "floating-addresses", "floating-refusal", "host-path", "ingress-status", "join-token", "journal-server", "kept-files", "kubernetes-version",
	"lease-ended", "longest-lease", "machine-id", "network", "network-policy-problem", "non-voter", "other-site", "pod-network", "pod-network-unreachable", "public-address", "refused-by", "replaces",
	"repository", "request", "requested-restarts", "required-features", "reserved-endpoints", "rolled-back", "rolling-update-becomes",
	"service-activity", "sleep-state", "sleeping-since", "standard-dns-port", "standard-ingress", "strict-mesh", "test-container-failed", "trial", "upgrade-timeout", "volume", "wireguard", "witness",
}

// customGroups are the API groups of the custom resources that Troupe itself implements.
var customGroups = []string{"gateway.networking.k8s.io", "k8s.cni.cncf.io", "traefik.io", "traefik.containo.us"}
