package main

import (
	"testing"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

// One annotation is on the wrong kind, and one is misspelled. Both commands succeed: failed(t, 0, ...) expects exit
// code 0 and the texts on standard error. The third argument of troupe is the CLI's standard input, and rc is the
// manifest of the ReplicationController web (troupe_test.go).
func TestAnIgnoredAnnotationCausesAWarning(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, containers(t))
	troupe(t, s.Socket, rc, "create", "-f", "-").has(t)
	troupe(t, s.Socket, "", "annotate", "rc", "web", "troupe.sh/backup-schedule=@daily").failed(t, 0, "Warning: the annotation troupe.sh/backup-schedule", "PersistentVolumeClaim")

	const crd = `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: middlewares.traefik.io}, spec: {
  group: traefik.io, scope: Namespaced, names: {kind: Middleware, plural: middlewares},
  versions: [{name: v1alpha1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}`
	const middleware = `{apiVersion: traefik.io/v1alpha1, kind: Middleware, metadata: {name: m, annotations: {troupe.sh/share-header-with: a}}}`
	troupe(t, s.Socket, "---\n"+crd+"\n---\n"+middleware, "apply", "-f", "-").failed(t, 0, "rename it to troupe.sh/share-headers-with")
}
