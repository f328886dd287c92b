package policyset

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
)

// Resources lists the resources that a [Plan] needs to observe.
var Resources = []string{api.NetworkPolicies, "namespaces", "nodes", "pods"}

// Scope is the node and the IP family for which a [Plan] computes rules.
type Scope struct {
	Node   string
	Family clusternet.Family
	// Mapping is set for IPv6 on the built-in pod network. The rules then cover each pod's
	// IPv6 address before the pod has it.
	Mapping clusternet.Mapping
}

// Address returns the address in the scope's family of a pod with the given addresses. It can be invalid.
func (s Scope) Address(ipv4, ipv6 netip.Addr) netip.Addr {
	if s.Mapping.Pods6.IsValid() {
		ipv6 = s.Mapping.Addr(ipv4)
	}
	return clusternet.Select(s.Family, ipv4, ipv6)
}

// Plan follows policies, namespaces and pods, and computes the rules of one node in one IP family.
type Plan struct {
	// Scope must be set before the first call.
	Scope

	policies   map[string]map[string]*policy // by namespace and name
	namespaces map[string]labels.Set
	uids       map[api.Key]types.UID
	peers      map[types.UID]*peer // the address and labels of each pod and ingress proxy
	localPods  map[types.UID]*localPod
	groups     map[string]*group // the results of the pod selectors that the last rules use, by set name
	rules      *Rules            // cached; nil if they must be recomputed

	proxies   map[string][]types.UID // the peers of each node's ingress proxy
	proxyCIDR netip.Prefix           // see Rules.ProxyCIDR
}

// localPod is a pod that has a sandbox on this node. The sandbox exists before the pod's status shows it,
// and can outlive the Pod object.
type localPod struct {
	policies []*policy // the policies that select the pod
	chains   [2]string // by direction; "" until computed
}

// NewPlan returns an empty Plan.
func NewPlan() *Plan {
	return &Plan{
		policies: map[string]map[string]*policy{}, namespaces: map[string]labels.Set{}, uids: map[api.Key]types.UID{},
		peers: map[types.UID]*peer{}, localPods: map[types.UID]*localPod{}, proxies: map[string][]types.UID{},
	}
}

// Reset forgets all objects, but keeps the pods that have a sandbox on this node.
func (p *Plan) Reset() {
	fresh := NewPlan()
	fresh.Scope = p.Scope
	for uid := range p.localPods {
		fresh.localPods[uid] = &localPod{}
		fresh.peers[uid] = p.peers[uid]
	}
	*p = *fresh
}

// Any reports whether the cluster has a NetworkPolicy.
func (p *Plan) Any() bool { return len(p.policies) > 0 }

// Selected reports whether a policy isolates the given local pod.
func (p *Plan) Selected(uid types.UID) bool {
	return p.localPods[uid] != nil && len(p.localPods[uid].policies) > 0
}

// See records the current state of an object of [Resources]. o is nil if the object was deleted.
func (p *Plan) See(key api.Key, o api.Object) {
	switch key.Resource {
	case api.NetworkPolicies:
		np, _ := o.(*networkingv1.NetworkPolicy)
		p.updatePolicy(key, np)
	case "namespaces":
		p.updateNamespace(key.Name, o)
	case "nodes":
		n, _ := o.(*corev1.Node)
		p.updateNode(key.Name, n)
	default:
		pod, _ := o.(*corev1.Pod)
		p.updatePod(key, pod)
	}
}

// Arrive records that a pod has a sandbox on this node. addr is invalid if it has none in the plan's family.
func (p *Plan) Arrive(pod *corev1.Pod, addr netip.Addr) {
	if !addr.IsValid() {
		if p.localPods[pod.UID] != nil {
			p.Depart(pod.UID)
		}
		return
	}
	for uid := range p.localPods {
		if uid != pod.UID && p.peers[uid].addr == addr { // the Depart of the address's previous pod was missed
			p.Depart(uid)
		}
	}
	updated := peerOf(pod, addr)
	if known := p.peers[pod.UID]; known != nil && p.uids[api.KeyOf(pod)] == pod.UID {
		updated.labels = known.labels // pod may be stale, and the watch does not repeat label changes
	}
	if p.localPods[pod.UID] == nil {
		p.localPods[pod.UID] = &localPod{}
		delete(p.peers, pod.UID) // so that setPeer sees a change, and computes the pod's policies
	}
	p.setPeer(pod.UID, updated)
}

// Depart records that a pod no longer has a sandbox on this node.
func (p *Plan) Depart(uid types.UID) {
	if p.Selected(uid) {
		p.rules = nil
	}
	delete(p.localPods, uid)
	p.setPeer(uid, nil)
}

// updatePolicy recompiles a policy, or deletes it if np is nil. It invalidates the cached rules if the old or
// the new version selects a local pod.
func (p *Plan) updatePolicy(key api.Key, np *networkingv1.NetworkPolicy) {
	byName := p.policies[key.Namespace]
	if byName == nil {
		byName = map[string]*policy{}
		p.policies[key.Namespace] = byName
	}
	previous := byName[key.Name]
	if np != nil {
		byName[key.Name] = compile(np, p.Family)
	} else {
		delete(byName, key.Name)
		if len(byName) == 0 {
			delete(p.policies, key.Namespace)
		}
	}
	updated := byName[key.Name]
	// Replacing a localPod also discards its cached chain names.
	for uid, local := range p.localPods {
		if i := slices.Index(local.policies, previous); i >= 0 {
			*local = localPod{policies: slices.Delete(local.policies, i, i+1)}
			p.rules = nil
		}
		if pod := p.peers[uid]; updated != nil && pod.namespace == key.Namespace && updated.podSelector.Matches(pod.labels) {
			*local = localPod{policies: append(local.policies, updated)}
			p.rules = nil
		}
	}
}

func (p *Plan) updateNamespace(name string, o api.Object) {
	previousLabels := p.namespaces[name]
	delete(p.namespaces, name)
	if o != nil {
		p.namespaces[name] = o.GetLabels()
	}
	if len(p.groups) == 0 || maps.Equal(previousLabels, p.namespaces[name]) {
		return
	}
	for uid, pod := range p.peers {
		if pod.namespace == name {
			p.updateGroups(uid, pod)
		}
	}
}

func (p *Plan) updatePod(key api.Key, pod *corev1.Pod) {
	if previousUID, ok := p.uids[key]; ok && (pod == nil || pod.UID != previousUID) {
		delete(p.uids, key)
		if p.localPods[previousUID] == nil {
			p.setPeer(previousUID, nil)
		}
	}
	if pod == nil {
		return
	}
	p.uids[key] = pod.UID
	addr := api.PeerAddress(pod)
	if p.Family == clusternet.IPv6 {
		addr = p.Address(addr, api.PeerAddressOf(clusternet.IPv6, pod))
	}
	if p.localPods[pod.UID] != nil {
		addr = p.peers[pod.UID].addr // the sandbox's address takes precedence over the pod's status
	}
	p.setPeer(pod.UID, peerOf(pod, addr))
}

// setPeer records a pod's address and labels; nil deletes it. For a local pod, it also recomputes which
// policies select it.
func (p *Plan) setPeer(uid types.UID, updated *peer) {
	if updated.equal(p.peers[uid]) {
		return
	}
	p.peers[uid] = updated
	if updated == nil {
		delete(p.peers, uid)
	}
	p.updateGroups(uid, updated)
	local := p.localPods[uid]
	if local == nil {
		return
	}
	previousCount := len(local.policies)
	*local = localPod{}
	for _, policy := range p.policies[updated.namespace] {
		if policy.podSelector.Matches(updated.labels) {
			local.policies = append(local.policies, policy)
		}
	}
	if previousCount+len(local.policies) > 0 {
		p.rules = nil
	}
}

func (p *Plan) updateGroups(uid types.UID, pod *peer) {
	for _, g := range p.groups {
		if g.update(uid, pod, p.namespaces) {
			p.rules = nil
		}
	}
}

// Rules returns the desired rules, or nil if the cluster has no policy. It returns the same pointer until
// a relevant object changes.
func (p *Plan) Rules() *Rules {
	if !p.Any() {
		p.groups = nil
		return nil
	}
	if p.rules != nil {
		return p.rules
	}
	all := &Rules{Isolated: [2]map[netip.Addr]string{{}, {}}, Chains: map[string][]Rule{}, Sets: map[string]Set{}, ProxyCIDR: p.proxyCIDR}
	used := map[*policy]bool{}
	for uid, r := range p.localPods {
		for _, d := range Directions {
			if all.Chains[r.chains[d]] == nil { // not yet added for another pod
				if isolated := r.addChain(d, all, used); !isolated {
					continue
				}
			}
			all.Isolated[d][p.peers[uid].addr] = r.chains[d]
		}
	}
	groups := map[string]*group{}
	for policy := range used {
		maps.Copy(all.Chains, policy.chains)
		for name, q := range policy.sets {
			if groups[name] == nil {
				groups[name] = p.group(name, q)
				all.Sets[name] = groups[name].set()
			}
		}
	}
	p.rules = all
	p.groups = groups
	return all
}

// addChain adds the pod's chain to all, if the pod is isolated in direction d. Pods that are selected by
// the same policies share a chain.
func (r *localPod) addChain(d Direction, all *Rules, used map[*policy]bool) (isolated bool) {
	var entries []string
	for _, policy := range r.policies {
		if policy.entry[d] != "" {
			entries = append(entries, policy.entry[d])
			used[policy] = true
		}
	}
	if len(entries) == 0 {
		return false
	}
	slices.Sort(entries)
	if r.chains[d] == "" {
		r.chains[d] = hashedName("isolated", strings.Join(entries, " "))
	}
	rules := make([]Rule, 0, len(entries)+1)
	for _, entry := range entries {
		rules = append(rules, Rule{Jump: entry})
	}
	all.Chains[r.chains[d]] = append(rules, Rule{Drop: true})
	return true
}

func (p *Plan) group(name string, q query) *group {
	if g := p.groups[name]; g != nil {
		return g
	}
	g := &group{query: q, members: map[types.UID]netip.AddrPort{}, holders: map[netip.AddrPort]int{}}
	for uid, pod := range p.peers {
		g.update(uid, pod, p.namespaces)
	}
	return g
}
