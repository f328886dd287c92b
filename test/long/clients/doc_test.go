//go:build integration

// Package clients_test runs Helm, k9s, Spark, and the client libraries of Python and Node.js against a cluster.
// Clients in other languages find faults that Go's clients hide. Each gets the unchanged output of "troupe kubeconfig":
//
//   - Helm 3 and 4 go through a chart's lifecycle, and k9s navigates in a terminal.
//   - The official Python client, kr8s and the official Node.js client use discovery, writes, patches, watches, logs,
//     exec, port forwarding and custom resources.
//   - Both Python libraries also run in a pod, with its service account and a narrow role.
//   - Spark 3.4, which needs TLS 1.2 and an RSA key, submits a driver, which runs an executor.
//
// The scripts in the directory programs pin the versions, and install them from conda-forge and npm.
//
//	sudo make e2e-clients RUN=TestKr8s
package clients_test
