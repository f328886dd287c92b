package guarantees

import (
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab/apps"
)

type featureName string

const (
	wireGuard    featureName = "WireGuard"
	dualStack    featureName = "dual-stack"
	cni          featureName = "CNI"
	witness      featureName = "witness"
	singleServer featureName = "single server"
	consul       featureName = "Consul"
	floating     featureName = "floating addresses"
	standby      featureName = "standby volumes"
	scaleToZero  featureName = "scale to zero"
	https        featureName = "HTTPS"
)

// feature describes how to set up and verify a feature. Only the name is required.
type feature struct {
	name         featureName
	roles        []role                         // of the nodes, instead of three servers
	founderFlags []string                       // of the first server
	prepareHost  func(*cluster, *node) []string // returns flags for the host's agent
	deploy       func(*cluster)                 // runs once, after the common workloads are applied
	verify       func(*cluster)                 // waits until the feature works
}

var features = []feature{
	{name: wireGuard, founderFlags: []string{"--wireguard"}, verify: verifyWireGuard},
	{name: dualStack, founderFlags: e2e.DualStackFlags(), deploy: deployIPv6Service, verify: verifyIPv6},
	{name: cni, founderFlags: []string{"--pod-network", "cni"}, prepareHost: configureCNI},
	{name: witness, roles: []role{serverRole, serverRole, witnessRole}, verify: verifyWitness},
	{name: singleServer, roles: []role{serverRole, workerRole}},
	{name: consul, prepareHost: configureConsul},
	{name: floating, founderFlags: []string{"--address-pool", addressPool}, deploy: deployLoadBalancer, verify: verifyFloatingAddresses},
	{name: standby, deploy: scheduleCopies, verify: verifyStandby},
	{name: scaleToZero, deploy: deploySleeper, verify: verifyWaking},
	{name: https, deploy: deployHTTPS, verify: verifyHTTPS},
}

// event is an operation or a fault. Each runs twice: once undisturbed, and once interrupted.
type event struct {
	name       string
	run        func(*scenario)
	seamless   bool                   // guarantee 3 applies
	outage     bool                   // a node becomes unavailable, so a volume may fail over
	harm       []apps.Harm            // what the clients of the ordinary apps may notice, besides the harm of an outage
	adds       featureName            // the cluster starts without this feature, and keeps it
	impossible map[featureName]string // with the reason
}

var events = []event{
	{name: "good-upgrade", run: goodUpgrade, seamless: true},
	{name: "hanging-upgrade", run: hangingUpgrade, seamless: true, harm: []apps.Harm{apps.DelayedJobs}},
	{name: "snapshot-restore", run: restoreSnapshot},
	{name: "recovery", run: recoverOnNewHosts, harm: apps.NodeLoss},
	{name: "clone-in-minority", run: cloneInMinority, outage: true, impossible: map[featureName]string{singleServer: "one server has no minority"}},
	{name: "clone-takeover", run: cloneTakeover, outage: true},
	{name: "new-addresses", run: newAddresses, outage: true},
	{name: "exchanged-addresses", run: exchangeAddresses, outage: true},
	{name: "partition", run: partition, outage: true},
	{name: "power-cut", run: powerCut, outage: true},
	{name: "full-disk", run: fullDisk, harm: []apps.Harm{apps.FailedWrites, apps.DelayedJobs}},
	{name: "wireguard-toggle", run: toggleWireGuard, impossible: map[featureName]string{cni: "the mesh is part of the built-in pod network"}},
	{name: "ipv6-on", run: turnOnIPv6, adds: dualStack},
}

// shape is a kind of cluster.
type shape struct {
	name     string
	features []featureName
}

var shapes = []shape{
	{"mesh", []featureName{wireGuard, dualStack, witness, consul, floating, standby, scaleToZero, https}},
	{"cni", []featureName{cni, floating, standby, scaleToZero, https}},
	{"single", []featureName{singleServer, dualStack, floating, standby, scaleToZero, https}},
}
