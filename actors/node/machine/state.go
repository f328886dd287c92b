package machine

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubelet "k8s.io/kubelet/pkg/apis"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/host"
)

const (
	checkEvery  = 5 * time.Second
	reportEvery = 5 * time.Minute
	pluginPoll  = 500 * time.Millisecond // while there is no CNI configuration

	podsMax = 110

	// Limits on status.images and on the names of each image, as in kubelet.
	imagesMax = 50
	namesMax  = 5
)

// state holds the node's observed state. Its methods read no clock and do no I/O.
type state struct {
	config          Config
	facts           host.Facts                 // the host's identity, capacity and free resources
	devices         map[string]container.Offer // by resource
	images          []corev1.ContainerImage
	imagesKnown     bool              // images are known
	factsErr        error             // of the last attempt to read facts
	runtime         string            // the runtime's version
	runtimeErr      error             // set while the runtime is not responding
	factsKnown      bool              // facts are known
	mtu             int               // for pods, as the routes to other nodes require; 0: that of the default route
	podNetwork      string            // a new value for [api.PodNetworkLabel], until it is written
	network         container.Network // as last passed to the runtime's Configure
	networkErr      error
	configured      bool // the runtime has accepted network
	configuring     bool // a call of Configure is in flight
	configureFailed bool // the last call failed; the next check retries
	recheck         bool // the CNI configuration can have disappeared, so the runtime is configured again

	ipv6Err     error  // why the runtime has refused the IPv6 ranges
	ipv6Refused bool   // the network is configured without them until the next check
	ipv6Warned  string // the last warning about ipv6Err

	reserved     string // the value of [api.ReservedAnnotation]; empty: not known
	scanErr      error  // of the last scan for it
	reserveTried bool   // it has been written, or refused, since that scan

	// The Registration is what the agent's settings specify for the Node. Its labels are set only once after each start,
	// because a cloud controller manager may change them.
	labelsApplied bool // the Node has had the labels of the Registration since the start
	registerTried bool // the Registration has been written, or refused, since the last check

	labelsRefused bool // the standard labels wait for the next check, so that they do not hold the status back

	shuttingDown bool // the host is shutting down
	stopStage    nodecondition.StopStage

	kubeletPort int32 // 0: the kubelet API is not served

	health   host.Health
	warnings []host.Warning // for which no Event has been written yet
}

// labels returns the standard and the configured labels, given the Node's current labels.
func (s *state) labels(current map[string]string) map[string]string {
	if current[api.PodNetworkLabel] == s.podNetwork {
		s.podNetwork = "" // written; removing the label triggers detection again
	}
	l := map[string]string{
		corev1.LabelHostname:   s.config.Node,
		corev1.LabelOSStable:   s.facts.OS,
		corev1.LabelArchStable: s.facts.Arch,
		kubelet.LabelOS:        s.facts.OS, // many published manifests select by the beta labels
		kubelet.LabelArch:      s.facts.Arch,
		api.PodNetworkLabel:    cmp.Or(s.podNetwork, current[api.PodNetworkLabel], api.PodNetworkDirect),
	}
	if s.config.Network.CNI {
		delete(l, api.PodNetworkLabel)
	}
	maps.Copy(l, s.config.Labels)
	return l
}

// newNode returns the Node to register.
func (s *state) newNode(now time.Time) *corev1.Node {
	n := &corev1.Node{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
		ObjectMeta: metav1.ObjectMeta{Name: s.config.Node, Labels: s.labels(nil), Annotations: maps.Clone(s.config.Annotations)},
		Spec:       corev1.NodeSpec{Taints: slices.Concat(s.config.Taints, s.config.Registration.Taints)},
	}
	s.labelsApplied, s.registerTried = false, false
	if registered := s.register(n); registered != nil {
		n = registered
	}
	if annotated := s.withReserved(n); annotated != nil {
		n = annotated
	}
	n.Status = s.status(n, now)
	return n
}

// withReserved returns n annotated with the host's reserved endpoints, which Services must not take over, or nil
// if there is nothing to write. They are written before the status, so that no load balancer uses a Ready node's
// reserved ports, but only once for each scan, so that a refusal does not hold the status back.
func (s *state) withReserved(n *corev1.Node) *corev1.Node {
	if s.reserved == "" || s.reserveTried || n.Annotations[api.ReservedAnnotation] == s.reserved {
		return nil
	}
	s.reserveTried = true
	n = n.DeepCopy()
	metav1.SetMetaDataAnnotation(&n.ObjectMeta, api.ReservedAnnotation, s.reserved)
	return n
}

// withLabels returns a copy of n with its missing labels and annotations, or nil if none is missing.
func (s *state) withLabels(n *corev1.Node) *corev1.Node {
	labels := s.labels(n.Labels)
	if containsAll(n.Labels, labels) && containsAll(n.Annotations, s.config.Annotations) {
		return nil
	}
	c := n.DeepCopy()
	c.Labels = mergeInto(c.Labels, labels)
	c.Annotations = mergeInto(c.Annotations, s.config.Annotations)
	return c
}

func containsAll(all, some map[string]string) bool {
	for k, v := range some {
		if got, ok := all[k]; !ok || got != v {
			return false
		}
	}
	return true
}

// mergeInto copies some into all, which may be nil, and returns the result.
func mergeInto(all, some map[string]string) map[string]string {
	if all == nil && len(some) > 0 {
		all = map[string]string{}
	}
	maps.Copy(all, some)
	return all
}

// status returns n's status, updated with the observed state.
func (s *state) status(n *corev1.Node, now time.Time) corev1.NodeStatus {
	st := *n.Status.DeepCopy()
	st.Capacity, st.Allocatable = s.capacity(n)
	for name, all := range n.Status.Capacity { // keep the resources that clients have advertised
		_, measured := st.Capacity[name]
		if !measured && !strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix) {
			st.Capacity[name], st.Allocatable[name] = all, all
		}
	}
	for name, offer := range s.devices {
		st.Capacity[corev1.ResourceName(name)] = *resource.NewQuantity(offer.All, resource.DecimalSI)
		st.Allocatable[corev1.ResourceName(name)] = *resource.NewQuantity(offer.Healthy, resource.DecimalSI)
	}
	if s.imagesKnown {
		st.Images = s.images
	}
	st.Addresses = s.addresses(n)
	st.DaemonEndpoints.KubeletEndpoint.Port = s.kubeletPort
	st.NodeInfo.MachineID = s.facts.MachineID
	st.NodeInfo.SystemUUID = s.facts.SystemUUID
	st.NodeInfo.BootID = s.facts.BootID
	st.NodeInfo.KernelVersion = s.facts.Kernel
	st.NodeInfo.OSImage = s.facts.OSImage
	st.NodeInfo.OperatingSystem = s.facts.OS
	st.NodeInfo.Architecture = s.facts.Arch
	st.NodeInfo.KubeletVersion = s.config.Version
	st.DeclaredFeatures = s.declaredFeatures(n)
	if s.runtime != "" {
		st.NodeInfo.ContainerRuntimeVersion = s.runtime
	}
	for _, c := range s.conditions(n) {
		setCondition(&st, c, now)
	}
	s.setStopCondition(&st, now)
	return st
}

// declaredFeatures adds no feature during an upgrade. The cluster could start to require it, and a
// rollback would then leave the node with an agent that refuses to start.
func (s *state) declaredFeatures(n *corev1.Node) []string {
	declared := features.With(s.config.Gates...)
	if liveness.UpgradeTimeout(n) == 0 {
		return declared
	}
	return slices.DeleteFunc(declared, func(f string) bool { return !slices.Contains(n.Status.DeclaredFeatures, f) })
}

// largestImages returns the images for status.images. The scheduler prefers nodes that have a pod's images.
func largestImages(images []container.Image) (result []corev1.ContainerImage) {
	slices.SortStableFunc(images, func(a, b container.Image) int { return cmp.Compare(b.Size, a.Size) })
	for _, i := range images[:min(len(images), imagesMax)] {
		names := slices.Concat(i.Names, i.Digests)
		result = append(result, corev1.ContainerImage{Names: names[:min(len(names), namesMax)], SizeBytes: i.Size})
	}
	return result
}

func (s *state) capacity(n *corev1.Node) (all, allocatable corev1.ResourceList) {
	pods := cmp.Or(s.config.MaxPods, podsMax)
	if podCIDR, err := netip.ParsePrefix(n.Spec.PodCIDR); err == nil && podCIDR.Addr().Is4() && pods > podsMax {
		pods = min(pods, 1<<(32-podCIDR.Bits())-3) // without the network, broadcast and gateway addresses
	}
	all, allocatable = s.facts.Capacity()
	all[corev1.ResourcePods] = *resource.NewQuantity(pods, resource.DecimalSI)
	allocatable[corev1.ResourcePods] = all[corev1.ResourcePods]
	return all, allocatable
}

// conditions returns the node conditions with kubelet's order and wording. Ready is last.
func (s *state) conditions(n *corev1.Node) []corev1.NodeCondition {
	f := s.facts
	type wording struct{ reason, message string }
	isLow := func(t corev1.NodeConditionType, free, threshold int64) bool {
		hadPressure := slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == t && c.Status == corev1.ConditionTrue })
		if hadPressure {
			threshold = host.RecoveryLevel(threshold)
		}
		return free < threshold
	}
	lowMemory := isLow(corev1.NodeMemoryPressure, f.MemoryFree, host.MemoryLeast(f.Memory))
	lowSpace := isLow(corev1.NodeDiskPressure, f.StorageFree, host.StorageLeast(f.Storage))
	lowInodes := isLow(corev1.NodeDiskPressure, f.InodesFree, host.InodesLeast(f.Inodes))
	lowPIDs := isLow(corev1.NodePIDPressure, f.PIDsMax-f.PIDs, host.PIDsLeast(f.PIDsMax))
	// bad applies under pressure, and good otherwise.
	pressure := func(t corev1.NodeConditionType, low bool, bad, good wording) corev1.NodeCondition {
		if low {
			return corev1.NodeCondition{Type: t, Status: corev1.ConditionTrue, Reason: bad.reason, Message: bad.message}
		}
		return corev1.NodeCondition{Type: t, Status: corev1.ConditionFalse, Reason: good.reason, Message: good.message}
	}
	ready := corev1.NodeCondition{
		Type: corev1.NodeReady, Status: corev1.ConditionTrue,
		Reason: "KubeletReady", Message: "kubelet is posting ready status",
	}
	if why := s.notReadyReasons(n); len(why) > 0 {
		ready.Status = corev1.ConditionFalse
		ready.Reason = "KubeletNotReady"
		ready.Message = strings.Join(why, ", ")
	}
	return []corev1.NodeCondition{
		pressure(corev1.NodeMemoryPressure, lowMemory,
			wording{"KubeletHasInsufficientMemory", "kubelet has insufficient memory available"},
			wording{"KubeletHasSufficientMemory", "kubelet has sufficient memory available"}),
		pressure(corev1.NodeDiskPressure, lowSpace || lowInodes,
			wording{"KubeletHasDiskPressure", "kubelet has disk pressure"},
			wording{"KubeletHasNoDiskPressure", "kubelet has no disk pressure"}),
		pressure(corev1.NodePIDPressure, lowPIDs,
			wording{"KubeletHasInsufficientPID", "kubelet has insufficient PID available"},
			wording{"KubeletHasSufficientPID", "kubelet has sufficient PID available"}),
		ready,
	}
}

// notReadyReasons returns why the node cannot run pods.
func (s *state) notReadyReasons(n *corev1.Node) []string {
	why := slices.Clone(s.health.Blockers)
	if s.shuttingDown {
		why = append(why, "node is shutting down")
	}
	if s.factsErr != nil {
		why = append(why, "failed to read host information: "+s.factsErr.Error())
	}
	if s.runtimeErr != nil {
		why = append(why, nodecondition.RuntimeDown+s.runtimeErr.Error())
	}
	switch _, ok := s.desiredNetwork(n); {
	case !ok:
		why = append(why, nodecondition.RuntimeNetworkNotReady+"the node has no pod CIDR yet")
	case s.awaitsPlugin():
		why = append(why, clusternet.PluginNotReady+s.networkErr.Error())
	case s.networkErr != nil:
		why = append(why, nodecondition.RuntimeNetworkNotReady+s.networkErr.Error())
	case !s.configured:
		why = append(why, nodecondition.RuntimeNetworkNotReady+"it is being configured")
	}
	return why
}

// setCondition puts c into st. The transition time changes only with the condition's status.
func setCondition(st *corev1.NodeStatus, c corev1.NodeCondition, now time.Time) {
	at := metav1.NewTime(now.Truncate(time.Second))
	c.LastHeartbeatTime, c.LastTransitionTime = at, at
	i := slices.IndexFunc(st.Conditions, func(old corev1.NodeCondition) bool { return old.Type == c.Type })
	if i < 0 {
		st.Conditions = append(st.Conditions, c)
		return
	}
	if st.Conditions[i].Status == c.Status {
		c.LastTransitionTime = st.Conditions[i].LastTransitionTime
	}
	st.Conditions[i] = c
}

// statusChanged reports whether two statuses differ in more than heartbeat times.
func statusChanged(before, after corev1.NodeStatus) bool {
	return !equality.Semantic.DeepEqual(withoutHeartbeats(before), withoutHeartbeats(after))
}

// withoutHeartbeats returns a copy of s without heartbeat times.
func withoutHeartbeats(s corev1.NodeStatus) corev1.NodeStatus {
	s = *s.DeepCopy()
	for i := range s.Conditions {
		s.Conditions[i].LastHeartbeatTime = metav1.Time{}
	}
	return s
}

// transitions returns the conditions that have changed to or from True.
func transitions(before, after corev1.NodeStatus) (changed []corev1.NodeCondition) {
	for _, c := range after.Conditions {
		was := slices.ContainsFunc(before.Conditions, func(b corev1.NodeCondition) bool {
			return b.Type == c.Type && b.Status == corev1.ConditionTrue
		})
		if was != (c.Status == corev1.ConditionTrue) {
			changed = append(changed, c)
		}
	}
	return changed
}
