package main

import v1 "github.com/google/go-containerregistry/pkg/v1"

// draTestDriver is Kubernetes' example of a DRA driver. Its devices add environment variables through CDI.
var draTestDriver = image{
	name:     "dra-test-driver",
	tags:     []string{"dra-test-driver:1"},
	base:     "busybox",
	programs: map[string]string{"bin/dra-test-driver": "k8s.io/kubernetes/test/e2e/dra/test-driver"},
	config:   v1.Config{Env: []string{searchPath}, Entrypoint: []string{"dra-test-driver"}},
}
