package main

import (
	"regexp"
	"strings"
)

// reasons say why specs cannot pass, by patterns of their names: the first that
// matches counts. One that fails without a reason here is a fault.
var reasons = []struct {
	specs *regexp.Regexp
	why   string
}{
	{regexp.MustCompile(`should run through the lifecycle of Pods and PodStatus`), "it counts on a pod that stays ready for a moment after its image has changed; here services let it go first, and the change begins at once"},
	{regexp.MustCompile(`should not write to root filesystem`), "the shell of the test's image is another here, and says the same in other words"},

	// Of those that are not marked as conformance.
	{regexp.MustCompile(`when calling kubelet API|NodeAuthenticator|metrics from kubelet|ContainerTerminationMetrics|kube-proxy urls`), "it asks kubelet or kube-proxy at their own ports; the agent has one port for all"},
	{regexp.MustCompile(`should proxy logs on node`), "the machine's own /var/log is not served"},
	{regexp.MustCompile(`health handlers`), "it wants the names of kube-apiserver's inner parts, etcd among them"},
	{regexp.MustCompile(`NodeLease`), "heartbeats go to the leader's memory, not into Leases"},
	{regexp.MustCompile(`requests can be classified|different Service CIDRs`), "nothing acts on this kind yet, and who writes one is warned"},
	{regexp.MustCompile(`pod-level resize with requests and limits add`), "only a pod with resources of its own has them in its status; those of its containers are not summed up there"},
	{regexp.MustCompile(`Topology Hints`), "the annotation topology-mode is not acted on; trafficDistribution is"},
	{regexp.MustCompile(`should not launch unsafe`), "by default a pod may set every sysctl of its own namespaces; `--allowed-unsafe-sysctls` restricts that"},
	{regexp.MustCompile(`CLOSE_WAIT timeout|invalid conntrack state bug|configurable pod resolv.conf`), "its image, or a program in it, is not built for the lab"},
	{regexp.MustCompile(`should enable privileged commands`), "it needs a kernel with dummy links"},
}

// reasonOf is why a spec did not pass; "": nobody knows. One that every cluster must
// pass may not skip itself.
func reasonOf(r result) string {
	if r.skipped && !strings.Contains(r.name, "[Conformance]") {
		first, _, _ := strings.Cut(r.message, ", got ")
		return "it skips itself: " + cell(first)
	}
	for _, reason := range reasons {
		if reason.specs.MatchString(r.name) {
			return reason.why
		}
	}
	return ""
}
