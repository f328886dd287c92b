package builtin

import (
	kadmission "k8s.io/apiserver/pkg/admission"
	psadmission "k8s.io/pod-security-admission/admission"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/reasons/rules"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/cni"
)

// CNIPlugins declares the reports about the parts of the network that other programs provide.
func CNIPlugins() agent.Feature {
	return agent.Feature{
		Rules: rules.CNIPlugins(),
		Admission: func(hub *journal.Hub) apiserver.Admission {
			return apiserver.Admission{Validate: func(req kadmission.Attributes, o api.Object, found *apiserver.Findings) error {
				if req.GetSubresource() == "" {
					found.Warnings = append(found.Warnings, bandwidthWarnings(hub.Snapshot(), o)...)
				}
				return nil
			}}
		},
	}
}

// bandwidthWarnings warns about an invalid bandwidth annotation of a pod or template, if plugins provide the
// pod network. It is no error, because only a node knows whether its plugins read the annotation.
func bandwidthWarnings(s *journal.State, o api.Object) []string {
	if spec, _ := api.PodSpecOf(o); spec == nil {
		return nil
	}
	meta, spec, _ := psadmission.DefaultPodSpecExtractor{}.ExtractPodSpec(o) // fails only without a pod template
	if spec.HostNetwork {
		return nil
	}
	err := cni.CheckBandwidth(meta.Annotations)
	usesCNI := func(n clusternet.Node) bool { return n.CNI }
	if err == nil || len(rules.NodesWithMode(s, usesCNI)) == 0 {
		return nil
	}
	return []string{"the pod will not start on a node with a bandwidth plugin: " + err.Error()}
}
