package main

// The specs beyond conformance, as moreHead tells of them.
const (
	moreLabels = "!Conformance && !Slow && !Disruptive && !Flaky && Feature: isSubsetOf NetworkPolicy"
	moreSkip   = `In-tree|CSI|PersistentVolumes|PVC? Protection|Dynamic Provisioning|Flexvolumes|\[sig-storage\].*\[Serial\]|when PVC has|` +
		`with a new image|AppArmor|SSH|crictl|MetricsGrabber|Mount propagation|PLR guaranteed.* (mem|cpu) restart`

	moreHead = `# Kubernetes' own tests beyond conformance

Written by ` + "`make specs`" + `, in about an hour: the end-to-end specs of Kubernetes 1.36 that are not marked as conformance, slow,
disruptive or flaky, and need no special feature but network policies. Left out are those that are [of storage](storagespecs.md), or need a
public registry, AppArmor, a shell on the machine itself, an OOM score below zero, or the metrics of Kubernetes' own programs.

`
)
