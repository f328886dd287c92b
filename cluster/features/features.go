// Package features keeps a feature off until every node supports it.
//
// Each agent lists the features that it implements in its Node's status.declaredFeatures. [Check]
// reads those lists. A feature that leaves data which an older agent would mishandle is also
// recorded at its first use ([Enable]). From then on an agent that lacks it refuses to start.
//
// The package does no I/O. Only a server's replica has the status of all Nodes, so a worker node
// can call [IsEnabled] but not [Check] or [Enable].
package features

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Feature is a behaviour that older agents lack. Its value is stored and must not change, and
// Kubernetes requires the form Troupe/lowerCamelCase.
type Feature string

// The features of this agent. Each one also needs an entry in descriptions and in docs/reference/compatibility.md.
// A feature stays declared when nothing here checks it any more, because older agents do.
const (
	AutomaticBackups     Feature = "Troupe/automaticBackups"
	BackupPasswords      Feature = "Troupe/backupPasswords"
	CARotation           Feature = "Troupe/caRotation"
	ClusterImageObjects  Feature = "Troupe/clusterImageObjects"
	ClusterImages        Feature = "Troupe/clusterImages"
	CredentialRevocation Feature = "Troupe/credentialRevocation"
	DockerCompat         Feature = "Troupe/dockerCompat"
	DualStack            Feature = "Troupe/dualStack"
	DynamicResources     Feature = "Troupe/dynamicResources"
	FloatingAddresses    Feature = "Troupe/floatingAddresses"
	GatewayAPI           Feature = "Troupe/gatewayAPI"
	GatewayHTTPS         Feature = "Troupe/gatewayHTTPS"
	Ingress              Feature = "Troupe/ingress"
	IngressAddress       Feature = "Troupe/ingressAddress"
	Kubernetes137        Feature = "Troupe/kubernetes137" // see package kubeversion
	NetworkAttachments   Feature = "Troupe/networkAttachments"
	NodeChecks           Feature = "Troupe/nodeChecks"
	NodeDiscovery        Feature = "Troupe/nodeDiscovery"
	NodeTimeouts         Feature = "Troupe/nodeTimeouts"
	Notifications        Feature = "Troupe/notifications"
	PodNetworkCNI        Feature = "Troupe/podNetworkCNI"
	PodRestart           Feature = "Troupe/podRestart"
	PodStop              Feature = "Troupe/podStop"
	RepositoryOptions    Feature = "Troupe/repositoryOptions"
	ScaleToZero          Feature = "Troupe/scaleToZero"
	SecurityProfiles     Feature = "Troupe/securityProfiles"
	StableAddresses      Feature = "Troupe/stableAddresses"
	UserNamespaces       Feature = "Troupe/userNamespaces"
	VolumeAdoption       Feature = "Troupe/volumeAdoption"
	VolumeImport         Feature = "Troupe/volumeImport"
	WireGuard            Feature = "Troupe/wireGuard"
	Witness              Feature = "Troupe/witness"
)

// descriptions complete the sentence "Node a does not support ...".
var descriptions = map[Feature]string{
	AutomaticBackups:     "daily backups by default",
	BackupPasswords:      "separate passwords for the backups of each PVC",
	CARotation:           "CA rotation",
	ClusterImageObjects:  "ClusterImage objects",
	ClusterImages:        "cluster images",
	CredentialRevocation: "credential revocation",
	DockerCompat:         "the annotations for Compose",
	DualStack:            "IPv6",
	DynamicResources:     "dynamic resource allocation",
	FloatingAddresses:    "floating addresses",
	GatewayAPI:           "Gateway API",
	GatewayHTTPS:         "automatic HTTPS for Gateways",
	Ingress:              "the built-in ingress",
	IngressAddress:       "a pinned ingress address",
	Kubernetes137:        "Kubernetes 1.37",
	NetworkAttachments:   "additional pod networks",
	NodeChecks:           "checks for faulty nodes",
	NodeDiscovery:        "clusters without Consul",
	NodeTimeouts:         "failure timeouts for single nodes",
	Notifications:        "notifications",
	PodNetworkCNI:        "--pod-network cni",
	PodRestart:           "restarting pods in place",
	PodStop:              "stopping pods in place",
	RepositoryOptions:    "backup repositories that are read-only or have no static access key",
	ScaleToZero:          "scale to zero",
	SecurityProfiles:     "appArmorProfile and seLinuxOptions",
	StableAddresses:      "stable addresses of Compose services",
	UserNamespaces:       "hostUsers: false",
	VolumeAdoption:       "adopting orphaned volume data",
	VolumeImport:         "importing volume data",
	WireGuard:            "WireGuard",
	Witness:              "witnesses",
}

// core are the features that every agent runs. An agent.Feature declares each of the others.
var core = []Feature{AutomaticBackups, BackupPasswords, CARotation, CredentialRevocation, DockerCompat, DualStack, DynamicResources, Kubernetes137, NodeDiscovery, NodeTimeouts, PodNetworkCNI, PodRestart, PodStop, RepositoryOptions, SecurityProfiles, StableAddresses, UserNamespaces, VolumeAdoption, VolumeImport, WireGuard, Witness}

// All returns the features that this version knows.
func All() []Feature { return slices.Sorted(maps.Keys(descriptions)) }

// Declared returns status.declaredFeatures of an agent that runs all features.
func Declared() []string { return With(All()...) }

// With returns status.declaredFeatures, which must be sorted, of an agent with the optional features.
func With(optional ...Feature) (names []string) {
	for _, f := range slices.Concat(core, optional) {
		names = append(names, string(f))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Unknown returns the names of features that this agent does not implement.
func Unknown(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return descriptions[Feature(name)] != "" })
}

// A Node's kubeletVersion is KUBERNETES+troupe.VERSION. Agents that predate this package report
// KUBERNETES+troupe.
const versionMark = "+troupe"

func isLegacy(kubeletVersion string) bool { return strings.HasSuffix(kubeletVersion, versionMark) }

// Lacks reports whether the agent of n is known not to support f. It is false for a Node that has
// no agent, and for one that has joined but not reported its status yet.
func Lacks(n *corev1.Node, f Feature) bool {
	version, declared := n.Status.NodeInfo.KubeletVersion, n.Status.DeclaredFeatures
	if isLegacy(version) {
		return true // such an agent keeps the list that a newer one wrote before a downgrade
	}
	return strings.Contains(version, versionMark) && len(declared) > 0 && !slices.Contains(declared, string(f))
}
