package main

import (
	"regexp"
	"strings"
)

// reasons explain why tests beyond conformance fail. The first pattern that matches a test's name
// applies. A failure without a reason here fails the run.
var reasons = []struct {
	specs *regexp.Regexp
	why   string
}{
	{regexp.MustCompile(`metrics from kubelet|ContainerTerminationMetrics|kube-proxy urls`), "The test needs kube-proxy's port, or a kubelet metric that Troupe does not have."},
	{regexp.MustCompile(`NativeHistograms`), "Troupe exports only classic histograms."},
	{regexp.MustCompile(`Volume metrics (PVC|Ephemeral)`), "The test needs the CSI hostpath driver, which this run lacks."},
	{regexp.MustCompile(`should proxy logs on node`), "Troupe does not serve the node's /var/log."},
	{regexp.MustCompile(`health handlers`), "The test expects kube-apiserver's individual health checks, such as etcd."},
	{regexp.MustCompile(`requests can be classified|different Service CIDRs`), "Troupe stores this kind with a warning, and it has no effect."},
	{regexp.MustCompile(`pod-level resize with requests and limits add`), "A pod's status lists resources only if the pod has pod-level resources. Container resources are not summed there."},
	{regexp.MustCompile(`Topology Hints`), "The topology-mode annotation is ignored. Use trafficDistribution."},
	{regexp.MustCompile(`should not launch unsafe`), "By default a pod may set any namespaced sysctl. `--allowed-unsafe-sysctls` restricts this."},
	{regexp.MustCompile(`CLOSE_WAIT timeout|invalid conntrack state bug|configurable pod resolv.conf`), "The test needs an image or a program that the test environment does not build."},
	{regexp.MustCompile(`should enable privileged commands`), "The test needs a kernel with dummy network interfaces."},
}

// reasonOf returns the known reason why a test did not pass, or "". No reason excuses a conformance test.
func reasonOf(r result) string {
	if strings.Contains(r.name, "[Conformance]") {
		return ""
	}
	if r.skipped {
		first, _, _ := strings.Cut(r.message, ", got ")
		return "The test skipped itself: " + cell(first)
	}
	for _, reason := range reasons {
		if reason.specs.MatchString(r.name) {
			return reason.why
		}
	}
	return ""
}
