package main

// The tests beyond conformance, which moreHead describes.
const (
	moreLabels = "!Conformance && !Slow && !Disruptive && !Flaky && Feature: isSubsetOf NetworkPolicy"
	moreSkip   = `In-tree|CSI|PersistentVolumes|PVC? Protection|Dynamic Provisioning|Flexvolumes|\[sig-storage\].*\[Serial\]|when PVC has|` +
		`\[sig-node\] \[DRA\]|with a new image|AppArmor|SSH|crictl|MetricsGrabber|Mount propagation|PLR guaranteed.* (mem|cpu) restart`

	moreHead = `# Kubernetes end-to-end test results beyond conformance

` + "`make specs`" + ` runs these tests on three nodes in about an hour, and writes this page. They are the end-to-end tests of
Kubernetes 1.37 that are not marked as [conformance](conformance.md), slow, disruptive or flaky, and that need no optional
feature except NetworkPolicy.

The run omits the [storage tests](storage.md). It also omits most tests that need a public registry, AppArmor, a shell on
the node, a negative OOM score, dynamic resource allocation, or the metrics of Kubernetes' own components. A test that skips
itself is counted as failing.

`
)
