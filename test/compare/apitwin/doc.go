// Package apitwin sends the same requests to Troupe and to the kube-apiserver of the version in go.mod. It fails on a
// difference in a status code, a header that clients read, or a body, unless listed_test.go gives a reason for it.
//
//	sudo make api-twin
//	sudo make api-twin RUN=TestWrites FOCUS='deployments|widgets'
//
// Troupe is a real agent, with longer timeouts for failures. Kubernetes has kubeadm's admission and authorization, and only
// the controllers that the comparison needs.
//
// # Requests
//
// Kubernetes' OpenAPI document supplies the operations, with their paths, parameters and media types, and its
// discovery supplies the resources. testdata/samples.yaml has an object of each kind. A kind without a sample, or a
// parameter that options_test.go does not know, fails the suite.
//
// A request takes one option from each dimension, such as the user, the Accept header or dryRun. Each operation gets
// each ordinary option, and each pair of options is sent to at least one operation of each verb. An option that usually
// ends a request with an error is exclusive: it would hide the others, so a request has at most one, and counts only
// for the pairs with that option.
//
// Kubernetes has no node here, so logs, exec, attach, port-forward and proxies are compared only up to the point at
// which they need one. "make twin" compares the streams of running pods.
//
// # Comparison
//
// Every write has an object of its own, which is read again afterwards. Values that differ between any two clusters,
// such as UIDs and times, are masked. A sample names the fields that controllers change at their own pace, and those
// are compared only in the response to a create, or to a write of those fields.
//
// Differences are grouped by field and values. Each group shows one request, with its options.
package apitwin
