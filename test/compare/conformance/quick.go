package main

import "strings"

// quick matches short conformance tests from every area, for "make conformance-quick".
var quick = strings.Join([]string{
	`AdmissionWebhook .*should (mutate|deny|honor)`,
	`ConfigMap should be consumable from pods in volume`,
	`CronJob API`,
	`DNS should provide`,
	`DisruptionController`,
	`Downward API should provide`,
	`Events`,
	`Garbage collector should delete (RS|pods)`,
	`Job should run a job to completion`,
	`Kubectl (describe|expose|label|patch|replace|run)`,
	`Lease`,
	`PodTemplates`,
	`Pods should (be submitted|support remote)`,
	`ReplicaSet should`,
	`ResourceQuota should create`,
	`RuntimeClass should (reject|support)`,
	`Secrets should be consumable`,
	`ServiceAccounts should mount`,
	`Services should (serve|provide)`,
	`Watchers should`,
	`works for CRD`,
}, "|")

// quickMore matches short tests beyond conformance.
var quickMore = strings.Join([]string{
	`DRA.* kubelet .*on single node supports simple pod referencing inline resource claim`,
	`DRA.* kubelet .*DeviceTaintRule evicts pod \[`,
	`DRA.* control plane validate .* for admin access`,
	`Delete Grace Period`,
	`Netpol .*allow ingress access on one named port`,
	`Override hostname`,
	`PodOSRejection`,
	`capture the life of a (ResourceClaim|custom resource)`,
	`componentstatuses`,
	`evict unready pods with AlwaysAllow`,
	`nonexistent volume subPath`,
	`should type check validation`,
}, "|")
