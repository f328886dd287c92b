package main

// The tests beyond conformance, which moreHead describes.
const (
	quickAndStable = "!Slow && !Disruptive && !Flaky"
	standardTests  = quickAndStable + " && Feature: isSubsetOf NetworkPolicy"
	moreLabels     = "!Conformance && (DRA || " + standardTests + ")"

	moreSkip = `In-tree|CSI|PersistentVolumes|PVC? Protection|Dynamic Provisioning|Flexvolumes|\[sig-storage\].*\[Serial\]|when PVC has|` +
		`with a new image|AppArmor|SSH|crictl|MetricsGrabber|Mount propagation|PLR guaranteed.* (mem|cpu) restart`

	moreHead = `# Kubernetes end-to-end test results beyond conformance

` + "`make specs`" + ` runs these tests on three nodes in about an hour, and writes this page. They are the end-to-end tests of
Kubernetes 1.37 that are not marked as [conformance](conformance.md), slow, disruptive or flaky, and that need no optional
feature except NetworkPolicy. They also include the tests of dynamic resource allocation (DRA), which
` + "`make specs FOCUS=DRA`" + ` runs alone.

The run omits the [storage tests](storage.md). It also omits most tests that need a public registry, AppArmor, a shell on
the node, a negative OOM score, or the metrics of Kubernetes' own components. A test that skips
itself is counted as failing.

The DRA tests use Kubernetes' test driver, which runs inside the test program and has no real devices. It reaches each node
through the proxy mode of ` + "`hostpathplugin`" + `. That proxy is a stand-in here: ` + "`test/lab/images/socket-proxy`" + ` replaces the real
program. The [omitted DRA tests](#omitted-dra-tests) are listed at the end, and are not counted.

`
)
