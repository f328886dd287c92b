//go:build imports

// Package staging makes "go mod tidy" keep the staging modules of Kubernetes that Troupe does not use.
// k8s.io/kubernetes requires them at the placeholder version v0.0.0, so "go list -m all" fails unless
// go.mod selects a release. An exclude or replace directive would break "go install".
package staging

import (
	_ "k8s.io/cluster-bootstrap/token/api"
	_ "k8s.io/externaljwt/apis/v1"
	_ "k8s.io/sample-apiserver/pkg/apis/wardle"
)
