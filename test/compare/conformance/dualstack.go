package main

// The dual-stack tests, which dualStackHead describes.
const (
	dualStackLabels = "Feature: consistsOf IPv6DualStack"

	dualStackHead = `# Kubernetes dual-stack test results

` + "`make dual-stack`" + ` runs these tests and writes this page. They are the end-to-end tests of Kubernetes 1.37 with the label
` + "`Feature:IPv6DualStack`" + `, unmodified, on a dual-stack cluster of one server and one worker node with the built-in pod network.

The run omits the one test that also needs SCTP. A test that skips itself is counted as failing.

`
)
