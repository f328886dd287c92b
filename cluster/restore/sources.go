package restore

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/troupev1"
)

// This file declares where each kind of Troupe's own state comes from after a restore. What users have requested
// comes from the snapshot. What describes something that a restore does not roll back, such as the nodes, their
// network, their disks or a backup location, belongs to the present cluster. A test in test/architecture fails for
// state that is not listed here.

// A source edits restored, which initially holds the snapshot's objects of one kind.
type source func(r *restoration, restored, present objects)

// The sources that edit nothing.
var (
	fromSnapshot source
	regenerated  source // from the snapshot, until its controller has derived it from other state
	membership   source // from the present cluster, by join.Amend
)

func fromPresent(_ *restoration, restored, present objects) {
	clear(restored)
	maps.Copy(restored, present)
}

// kind is a set of objects with the same source.
type kind struct {
	resource, namespace string
	name                string // empty for all objects; a prefix if it ends in a dash
	source              source
}

func (k kind) includes(name string) bool {
	isPrefix := k.name == "" || strings.HasSuffix(k.name, "-")
	return name == k.name || isPrefix && strings.HasPrefix(name, k.name)
}

const system = metav1.NamespaceSystem

// kinds are restored in this order.
var kinds = []kind{
	{"nodes", "", "", membership},
	{api.Secrets, system, "bootstrap-token-", membership},
	{api.Secrets, system, "troupe-credential-", membership},
	{api.CSINodes, "", "", fromPresent},
	{"leases.coordination.k8s.io", corev1.NamespaceNodeLease, "", fromPresent},
	{api.Secrets, system, "troupe-dashboard-", fromPresent}, // a session that has ended stays invalid
	{troupev1.Notifiers, "", "", fromPresent},
	{troupev1.Meshes, "", "", keepMesh},
	{troupev1.ClusterNetworks, "", "", keepClusterNetwork},

	{"namespaces", "", system, mergeSystemNamespace},
	{api.Secrets, system, "troupe-backup-", mergeRepositories},
	{api.ConfigMaps, system, "troupe-addresses", mergeFloatingAddresses}, // after the repositories
	{api.Volumes, "", "", mergeVolumes},
	{"pods", "", "", mergePods}, // after the volumes

	{troupev1.ClusterImages, "", "", fromSnapshot},
	{api.Secrets, system, "troupe-https", fromSnapshot},
	{api.Secrets, system, "troupe-acme-account", fromSnapshot},
	{api.Secrets, system, "troupe-local-ca", fromSnapshot},
	{api.Secrets, system, "troupe-certificate-", fromSnapshot},
	{api.Secrets, system, "troupe-default-certificate", fromSnapshot},
	{api.Secrets, system, "troupe-notify-", fromSnapshot},
	{api.Secrets, system, "troupe-rollout-", fromSnapshot},
	{api.ConfigMaps, system, "troupe-acme-challenges", fromSnapshot},
	{api.ConfigMaps, system, "troupe-rebalance", fromSnapshot},

	{api.ConfigMaps, system, "troupe-gateway-", regenerated},
	{api.ConfigMaps, system, "extension-apiserver-authentication", regenerated},
	{"services", system, "troupe-ingress", regenerated},
	{"services", system, "kube-dns", regenerated},
	{api.ClusterTrustBundles, "", "", regenerated}, // only the API server's bundle has a controller
}

// The annotations and labels that Troupe writes, without their prefix.
var (
	// nodeMetadata belongs to the present cluster, like the Nodes.
	nodeMetadata = []string{
		"address", "address-claim", "address-pool", "ca-progress", "floating-addresses", "floating-refusal", "ingress-status",
		"join-token", "journal-server", "kept-files", "kubernetes-version", "lease-ended", "longest-lease", "machine-id", "network", "network-policy-problem", "non-voter",
		"other-site", "pod-network", "pod-network-unreachable", "public-address", "reserved-endpoints", "service-activity", "test-container-failed", "upgrade-timeout", "wireguard", "witness",
	}
	// mergedMetadata is handled by the source of the object that has it.
	mergedMetadata = []string{"backup-maintenance", "ca-state", "required-features", "repository", "request", "strict-mesh", "volume"}
	// snapshotMetadata comes from the snapshot.
	snapshotMetadata = []string{
		"certificate-checksum", "cluster-images", "config-change", "host-path", "refused-by", "replaces", "requested-restarts", "rolled-back",
		"rolling-update-becomes", "sleep-state", "sleeping-since", "standard-dns-port", "standard-ingress", "trial",
	}
)

// Declared returns what has a declared source: whole resources, names and name prefixes of objects, and
// annotations and labels without their prefix.
func Declared() (resources, names, metadata []string) {
	for _, k := range kinds {
		if k.name == "" {
			resources = append(resources, k.resource)
		} else {
			names = append(names, k.name)
		}
	}
	return resources, names, slices.Concat(nodeMetadata, mergedMetadata, snapshotMetadata)
}
