package apiserver_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
)

const (
	widgetsInTwoVersions = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: widgets.example.com
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - {name: v1, served: true, storage: %t, schema: {openAPIV3Schema: {type: object}}}
  - {name: v2, served: true, storage: %t, schema: {openAPIV3Schema: {type: object}}}
`
	storageMigration = `apiVersion: storagemigration.k8s.io/v1
kind: StorageVersionMigration
metadata: {name: %s}
spec: {resource: {group: %q, resource: %s}}
`
	unreachableWidgetHook = `apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: unreachable}
webhooks:
- name: unreachable.example.com
  clientConfig: {service: {namespace: default, name: missing}}
  rules: [{operations: [UPDATE], apiGroups: [example.com], apiVersions: ["*"], resources: [widgets]}]
  sideEffects: None
  admissionReviewVersions: [v1]
`
)

// A migration rewrites every object in the storage version, and only its success removes the old version from the CRD's
// storedVersions. A migration of Secrets always fails, with advice about seal.key, the file of keys for encryption at
// rest.
func TestStorageVersionMigration(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, nil)
	run := func(manifest, args string) {
		t.Helper()
		if out, failed := kubectl(t, s, manifest, strings.Fields(args)...); failed {
			t.Fatalf("kubectl %s: %s", args, out)
		}
	}
	await := func(args, want string) {
		t.Helper()
		must.EventuallySucceed(t, time.Minute, "kubectl "+args, func() error {
			if out, _ := kubectl(t, s, "", strings.Fields(args)...); !strings.Contains(out, want) {
				return fmt.Errorf("got %s, want %s", out, want)
			}
			return nil
		})
	}
	migrate := func(name string) { run(fmt.Sprintf(storageMigration, name, "example.com", "widgets"), "create") }
	awaitOutcome := func(name, want string) {
		t.Helper()
		await("get storageversionmigration "+name+" -o jsonpath={.status.conditions[*].reason}", "MigrationCompleted StorageVersionMigration"+want)
	}
	// expectStored checks the widget's version in the datastore, and the CRD's storedVersions.
	expectStored := func(version, listed string) {
		t.Helper()
		await("get crd widgets.example.com -o jsonpath={.status.storedVersions}", listed)
		record, _ := s.Journal.Hub().Get(api.Key{Resource: "widgets.example.com", Namespace: "default", Name: "a"})
		if got := must.Get(record.Object())(t).GetObjectKind().GroupVersionKind().Version; got != version {
			t.Errorf("the widget is stored as %s, want %s", got, version)
		}
	}
	const tryUpdate = "label widget a a=b --dry-run=server"
	storeV1, storeV2 := fmt.Sprintf(widgetsInTwoVersions, true, false), fmt.Sprintf(widgetsInTwoVersions, false, true)
	applyCRD(t, s, storeV1)
	run("apiVersion: example.com/v1\nkind: Widget\nmetadata: {name: a}", "create")
	run(storeV2, "apply")
	expectStored("v1", `["v1","v2"]`)
	migrate("first")
	awaitOutcome("first", "Succeeded")
	expectStored("v2", `["v2"]`)

	t.Log("a built-in resource")
	run(fmt.Sprintf(storageMigration, "built-in", "", "namespaces"), "create")
	awaitOutcome("built-in", "Succeeded")

	t.Log("a migration of Secrets does not suggest that old keys are unused")
	run(fmt.Sprintf(storageMigration, "secrets", "", "secrets"), "create")
	awaitOutcome("secrets", "Failed")
	await("get storageversionmigration secrets -o json", "keep the old lines of seal.key")

	t.Log("a server error is reported and retried")
	run(storeV1, "apply")
	run(unreachableWidgetHook, "create")
	await(tryUpdate, "failed calling webhook")
	migrate("retried")
	await("get storageversionmigration retried -o json", "rewrite default/a (object 1 of 1)")
	run(unreachableWidgetHook, "delete")
	awaitOutcome("retried", "Succeeded")
	expectStored("v1", `["v1"]`)

	t.Log("after a failure, the CRD still lists the old version")
	run(storeV2, "apply")
	run(denyingPolicy("UPDATE", "widgets"), "create")
	await(tryUpdate, "denied request")
	migrate("denied")
	awaitOutcome("denied", "Failed")
	expectStored("v1", `["v1","v2"]`)
}
